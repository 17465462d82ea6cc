//! Explains the decisions of [`classify`](super::classifier::classify), which also promotes whole ranges.

use crate::classify::{ExplainInput, Explanation, explain_key};

/// Explains where a key belongs and what will happen to it.
#[must_use]
pub fn explain(input: &ExplainInput<'_>) -> Explanation {
    let mut answer = explain_key(input);
    if input.key.is_none() && answer.decision.starts_with("will move up") {
        answer.decision = format!("will move up to {} with its range, if there is room", answer.class);
    }
    answer
}
