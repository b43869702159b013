//! The syntax of a crontab's lines. Where implementations differ, this file follows Debian's cron.

/// The full names of days and months. Cron reads only their first three letters.
const LONG_NAMES: &str = "sunday monday tuesday wednesday thursday friday saturday \
    january february march april june july august september october november december";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line<'a> {
    Blank,
    Comment(&'a str),
    Variable(&'a str, &'a str),
    /// A cron expression that has not been validated yet, and the rest of the line.
    Entry(String, &'a str),
}

impl<'a> Line<'a> {
    pub(super) fn parse(line: &'a str) -> Result<Self, String> {
        let line = line.trim();
        if line.is_empty() {
            return Ok(Self::Blank);
        }
        if line.starts_with('#') {
            return Ok(Self::Comment(line));
        }
        if let Some((name, value)) = line.split_once('=')
            && let (name, "") = split_word(name)
            && !name.is_empty()
        {
            return Ok(Self::Variable(unquote(name)?, unquote(value.trim_start())?.trim_end()));
        }
        // In cronie (Red Hat's cron), a leading dash only disables logging, so it can be dropped.
        let mut rest = line.strip_prefix('-').unwrap_or(line);
        if !rest.starts_with(|first: char| first.is_ascii_digit() || "*@~".contains(first)) {
            return Err("expected five time fields and a command, NAME=VALUE, or a comment".into());
        }
        let mut fields = vec![""; if rest.starts_with('@') { 1 } else { 5 }];
        for field in &mut fields {
            (*field, rest) = split_word(rest);
        }
        match split_word(rest).0 {
            "" => Err("the line needs five time fields, or a word such as @daily, and then a command".into()),
            word if word.chars().all(|each| each.is_ascii_digit() || "*?,-/".contains(each)) => {
                Err(format!("a crontab has five time fields, but {word:?} looks like a sixth"))
            }
            _ => Ok(Self::Entry(shorten_names(&fields.join(" ")), rest)),
        }
    }
}

/// Splits a text into its first word and the rest.
pub(super) fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

pub(super) fn unquote(text: &str) -> Result<&str, String> {
    match text.chars().next() {
        Some(quote @ ('"' | '\'')) => text[1..].strip_suffix(quote).ok_or_else(|| {
            format!("the value must end with its closing {quote}, and no comment may follow it")
        }),
        _ => Ok(text),
    }
}

pub(super) fn shorten_names(expression: &str) -> String {
    LONG_NAMES.split(' ').fold(expression.to_owned(), |text, name| {
        let lower = text.to_ascii_lowercase();
        if lower.contains(name) { lower.replace(name, &name[..3]) } else { text }
    })
}

/// Splits a command at its first unescaped `%` into the shell's command line and its standard input.
pub(super) fn split_input(text: &str) -> (String, String) {
    let mut command = String::new();
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '%' => break,
            '\\' => command.push(letters.next_if(|next| matches!(next, '%' | '\\')).unwrap_or(letter)),
            _ => command.push(letter),
        }
    }
    let mut input = String::new();
    while let Some(letter) = letters.next() {
        match letter {
            '%' => input.push('\n'),
            '\\' => input.push(letters.next_if_eq(&'%').unwrap_or(letter)),
            _ => input.push(letter),
        }
    }
    if !input.is_empty() && !input.ends_with('\n') {
        input.push('\n');
    }
    (command, input)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_cron_reads_them() {
        let entry = |times: &str, rest| Line::Entry(times.to_owned(), rest);
        for (line, expected) in [
            (" \t# 0 * * * * off", Line::Comment("# 0 * * * * off")),
            ("A = two  words # kept ", Line::Variable("A", "two  words # kept")),
            ("'A'=\" x='1' \"", Line::Variable("A", " x='1'")),
            ("MAILTO=", Line::Variable("MAILTO", "")),
            ("@daily A=1 run", entry("@daily", "A=1 run")),
            ("-5\t4  * JAN Mon-Fri\ta  b", entry("5 4 * JAN Mon-Fri", "a  b")),
            ("0 0 * June Sunday 7z", entry("0 0 * jun sun", "7z")),
        ] {
            assert_eq!(Line::parse(line), Ok(expected));
        }
        for line in ["export A=1", "A=\"", "=1", "* * * * run", "@daily", "0 0 * * * 1-5 run"] {
            assert!(Line::parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn unescaped_percent_sign_starts_the_standard_input() {
        for (text, command, input) in [
            (r"date +\%F \; \", r"date +%F \; \", ""),
            (r"mail joe%Joe,%%5\% \n", "mail joe", "Joe,\n\n5% \\n\n"),
            (r"echo \\%a%", r"echo \", "a\n"),
            ("cat%", "cat", ""),
        ] {
            assert_eq!(split_input(text), (command.to_owned(), input.to_owned()));
        }
    }
}
