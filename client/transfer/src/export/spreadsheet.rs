//! Recognises and escapes CSV cells that a spreadsheet would evaluate as formulas (CSV injection).

/// Spreadsheets for East Asian locales accept the full-width forms too.
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// A spreadsheet whose list separator is not the comma starts a new cell after these, even between quotes.
const CELL_BREAKS: [char; 4] = [';', '\t', '\r', '\n'];

/// Whether a spreadsheet may evaluate the cell, or a part that it splits off.
pub(super) fn has_formula(cell: &str) -> bool {
    is_formula(cell) || cell.split(CELL_BREAKS).skip(1).any(is_formula_part)
}

/// Puts an apostrophe before every part of the cell that could be evaluated.
pub(super) fn escape(cell: &str) -> String {
    let mut escaped = String::with_capacity(cell.len() + 1);
    if is_formula(cell) || cell.starts_with(['\t', '\r']) {
        escaped.push('\'');
    }
    let text = cell.trim_start_matches(is_padding);
    escaped.push_str(&cell[..cell.len() - text.len()]);
    for (index, part) in text.split_inclusive(CELL_BREAKS).enumerate() {
        if index > 0 && is_formula_part(part) {
            escaped.push('\'');
        }
        escaped.push_str(part);
    }
    escaped
}

/// A signed number is not a formula.
fn is_formula(cell: &str) -> bool {
    let text = cell.trim_start_matches(is_padding);
    text.starts_with(FORMULA_SIGNS) && !is_number(text)
}

/// The same for the text after a cell break.
fn is_formula_part(part: &str) -> bool {
    is_formula(part.trim_start_matches('"').trim_end_matches(CELL_BREAKS))
}

/// Characters that a spreadsheet may drop from the start of a cell.
fn is_padding(character: char) -> bool {
    character.is_whitespace() || character.is_control() || character == '\u{feff}'
}

fn is_number(text: &str) -> bool {
    text.ends_with(|last: char| last.is_ascii_digit()) && text.parse::<f64>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_get_an_apostrophe() {
        for cell in ["=1+1", "+A1", "-2+3", "@SUM(A1)", " =1", "\t=1", "\r=1", "\n=1", "\0=1", "＝1", "-inf"] {
            assert!(has_formula(cell), "{cell:?}");
            assert_eq!(escape(cell), format!("'{cell}"));
        }
    }

    #[test]
    fn text_and_numbers_are_unchanged() {
        for cell in ["", "pear", "a=b", "a;b", "-5", "+1.5e3", "1;-2;3", "'quoted'"] {
            assert!(!has_formula(cell), "{cell:?}");
            assert_eq!(escape(cell), cell);
        }
    }

    #[test]
    fn formulas_after_another_list_separator_are_found_and_escaped() {
        for cell in ["a;=1+1", "a\t@b", "a\n\"=c"] {
            assert!(has_formula(cell), "{cell:?}");
        }
        assert_eq!(escape("a;=1+1\t@b\n\"=c"), "a;'=1+1\t'@b\n'\"=c");
    }
}
