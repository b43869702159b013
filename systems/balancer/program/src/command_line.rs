//! Splits the command of a replica, a worker or a release into words. No shell runs a command, so syntax that needs one is refused.

const VARIABLE: &str = "no shell runs the command, so a variable in it would stay as text: write {port} for $PORT, use \
                        sh -c 'exec …' for other variables, or put the argument in single quotes if the program expects that text";

/// Like [`words`], but refuses the operators of a shell, which would silently become arguments.
pub(super) fn shell_free_words(text: &str) -> Result<Vec<Box<str>>, String> {
    let words = words(text)?;
    match words.iter().find(|word| matches!(&***word, "&&" | "||" | "|" | ">" | ">>" | "&")) {
        Some(operator) => {
            Err(format!("no shell runs the command, so {operator} has no effect: write sh -c '…'"))
        }
        None => Ok(words),
    }
}

/// Splits a command line at whitespace outside quotes. No shell interprets the command, so `\` and `#` are ordinary characters.
pub(super) fn words(text: &str) -> Result<Vec<Box<str>>, String> {
    match wire::split_words(text) {
        None => Err(format!("{text:?} has an unterminated quote")),
        Some(words) if words.is_empty() => Err("the command of a replica is empty".into()),
        Some(_) if has_unexpanded_variable(text) => Err(VARIABLE.into()),
        Some(words) => Ok(words.into_iter().map(Into::into).collect()),
    }
}

/// Whether a variable stands outside single quotes and outside a script. As text, it would be a secret that everybody knows.
fn has_unexpanded_variable(text: &str) -> bool {
    let mut quote = None;
    let mask_literal_dollar = |each: char| {
        match (quote, each) {
            (None, '"' | '\'') => quote = Some(each),
            (Some(open), _) if each == open => quote = None,
            _ => {}
        }
        if each == '$' && quote == Some('\'') { '_' } else { each }
    };
    let masked: String = text.chars().map(mask_literal_dollar).collect();
    let words = wire::split_words(&masked).unwrap_or_default();
    words.iter().enumerate().any(|(index, word)| has_variable(word) && !is_script(word, &words[..index]))
}

/// Finds `${NAME…` or `$NAME`, in capitals. The second form does not count in the middle of a word, which may be a password or a hash.
fn has_variable(word: &str) -> bool {
    let in_name = |each: char| each.is_ascii_alphanumeric() || each == '_';
    word.match_indices('$').any(|(at, _)| {
        let after = &word[at + 1..];
        let braced = after.strip_prefix('{');
        let name = braced.unwrap_or(after).split(|each| !in_name(each)).next().unwrap_or_default();
        let is_name =
            name.starts_with(|first: char| !first.is_ascii_digit()) && !name.contains(char::is_lowercase);
        is_name && (braced.is_some() || !word[..at].ends_with(|last| in_name(last) || last == '$'))
    })
}

/// Recognizes the script in `sh -c`, `su -c`, `node -e` and the like, but not the file in `gunicorn -c FILE`.
fn is_script(word: &str, before: &[String]) -> bool {
    let takes_script = |option: &String| match option.strip_prefix("--") {
        Some(long) => matches!(long, "command" | "eval"),
        None => option.contains(['c', 'e']),
    };
    before.iter().rev().take_while(|word| word.starts_with('-')).any(takes_script)
        && (word.contains(char::is_whitespace)
            || before.iter().any(|word| word.ends_with("sh") && !word.contains('.')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_split_at_spaces_outside_quotes() {
        let check = |text: &str, expected: &[&str]| {
            let found = words(text).expect("the command is valid");
            assert_eq!(found.iter().map(|word| &**word).collect::<Vec<_>>(), expected, "{text}");
        };
        check("python3 -m http.server {port}", &["python3", "-m", "http.server", "{port}"]);
        check("sh -c 'exec a  \"b\"' \"\" x", &["sh", "-c", "exec a  \"b\"", "", "x"]);
        check(
            r#"app --match \d+ --color #fff "\$x""#,
            &["app", "--match", r"\d+", "--color", "#fff", r"\$x"],
        );
        assert!(words("  ").is_err() && words("a 'b").is_err());
    }
}
