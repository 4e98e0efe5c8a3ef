//! Adds options such as `--config` to the `dedup` commands that error messages suggest, so that they work as printed.

use std::ffi::OsStr;

/// The commands that need an option to locate the deployment, such as `--config`.
const COMMANDS: [&str; 4] = ["dedup recover --home ", "dedup reshard --prefix ", "dedup raise-epoch", "dedup migrate"];

/// Appends `options(command)` to each command in backticks that `text` says to run or repeat.
pub fn complete(text: &str, options: impl Fn(&str) -> String) -> String {
    let mut parts: Vec<String> = text.split('`').map(str::to_owned).collect();
    for index in (1..parts.len()).step_by(2) {
        let is_advised = ["run ", "repeat "].iter().any(|verb| parts[index - 1].ends_with(verb));
        if is_advised && COMMANDS.iter().any(|command| parts[index].starts_with(command)) {
            parts[index] = format!("{}{}", parts[index], options(&parts[index]));
        }
    }
    parts.join("`")
}

/// Returns ` NAME VALUE`, quoted for a shell if necessary.
pub fn option(name: &str, value: impl AsRef<OsStr>) -> String {
    let value = value.as_ref().to_string_lossy();
    if value.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
        return format!(" {name} {value}");
    }
    format!(" {name} '{}'", value.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_advised_commands_are_completed_and_values_are_quoted() {
        let text = "`dedup migrate` records it; run `dedup recover --home eu`, then run `psql`";
        let expected = r"`dedup migrate` records it; run `dedup recover --home eu --config 'o'\''s file'`, then run `psql`";
        assert_eq!(complete(text, |_| option("--config", "o's file")), expected);
    }
}
