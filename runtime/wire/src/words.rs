//! Splits the commands that the programs start without a shell.

/// Splits a command line at whitespace outside single or double quotes. Returns `None` if a quote is not closed.
///
/// `\` and `#` are ordinary characters, unlike in `shlex`. Stored jobs and deployed commands rely on that.
#[must_use]
pub fn split_words(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for each in text.chars() {
        match (quote, each) {
            (Some(open), each) if each == open => quote = None,
            (None, '"' | '\'') => {
                quote = Some(each);
                word.get_or_insert_default();
            }
            (None, each) if each.is_whitespace() => words.extend(word.take()),
            (_, each) => word.get_or_insert_default().push(each),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}
