//! Redis glob patterns: `*`, `?`, `[a-z]`, `[^a-z]` and `\` escapes, on bytes.

/// Whether `text` matches `pattern`. It takes O(pattern × text) time at worst and does not recurse.
pub fn glob_matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_within(pattern, text, &mut { usize::MAX }).unwrap_or(false)
}

/// Matches while subtracting the pattern bytes examined from `fuel`; `None` if that runs out.
pub(crate) fn matches_within(mut pattern: &[u8], mut text: &[u8], fuel: &mut usize) -> Option<bool> {
    // Only the last star needs backtracking: it can absorb anything that an earlier one could.
    let mut last_star = None;
    loop {
        *fuel = fuel.checked_sub(1)?;
        if let [b'*', rest @ ..] = pattern {
            pattern = rest;
            last_star = Some((rest, text));
            continue;
        }
        let Some((byte, later)) = text.split_first() else { return Some(pattern.is_empty()) };
        let (matched, rest) = match_token(pattern, *byte);
        *fuel = fuel.checked_sub(pattern.len() - rest.len())?;
        (pattern, text) = match last_star {
            _ if matched => (rest, later),
            Some((after_star, [_, unabsorbed @ ..])) => *last_star.insert((after_star, unabsorbed)),
            _ => return Some(false),
        };
    }
}

/// Matches one byte against the first token, and returns the rest of the pattern.
fn match_token(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (found, rest) = match_class(class, byte);
            (!found, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    }
}

fn match_class(mut class: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut found = false;
    loop {
        let (from, to, rest) = match class {
            [] => return (found, class),
            [b']', rest @ ..] => return (found, rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        found |= (*from..=*to).contains(&byte);
        class = rest;
    }
}

/// The literal prefix that every match of `pattern` starts with.
pub fn glob_prefix(mut pattern: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::new();
    loop {
        match pattern {
            [] | [b'*' | b'?' | b'[', ..] => return prefix,
            [b'\\', literal, rest @ ..] | [literal, rest @ ..] => {
                prefix.push(*literal);
                pattern = rest;
            }
        }
    }
}
