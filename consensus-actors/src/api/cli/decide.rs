//! `decide`: values that the cluster decides on once.

use std::process::ExitCode;

use serde_json::Value;

use super::{
    call::print_answer,
    http,
    json::{plain_text, typed},
    options, say,
};
use crate::{
    answers::Decided,
    base::error::{Error, Result},
};

/// Decides on a value, or shows the decided one. Returns exit code 0 with the value, 1 if there is
/// none, and 3 if the outcome is unknown.
pub(super) fn decide(options: &options::Decide) -> Result<ExitCode> {
    let addr = &options.target.address()?;
    let path = http::path(&["v1", "decisions", &options.name]);
    let answer = match &options.value {
        // A value that is not JSON is a text.
        Some(text) => {
            let value = match crate::base::json::read(text.as_bytes()) {
                Err(error) if error.is_data() => {
                    return Err(Error::invalid(format!("{error}; name it once")));
                }
                read => read.unwrap_or_else(|_| Value::from(text.as_str())),
            };
            http::put(addr, &path, &value)?
        }
        None => http::get(addr, &path, &[])?,
    };
    print_answer(&answer, options.target.output, &|body| {
        typed(body).map(|Decided { value }| say(plain_text(&value)))
    })
}
