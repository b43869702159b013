//! Turns an `async fn` into a function that starts a runtime or a simulation.
//!
//! The original function becomes an inner function of the new one, so the compiler checks its body as the user wrote it.

use proc_macro::{Delimiter, Group, Ident, Span, TokenStream, TokenTree};

const SUPPORT: &str = "::ringwise::macro_support";
const SIMULATION_OPTIONS: [&str; 11] = [
    "cores",
    "seeds",
    "faults",
    "timeout",
    "fail_on_panics",
    "vary_order",
    "check_determinism",
    "allow_escapes",
    "intercept",
    "parallel",
    "stall_timeout",
];
const SIMULATION_ADVICE: &str = "the options are `cores`, `seeds`, `faults`, `timeout`, `fail_on_panics`, `vary_order`, `check_determinism`, \
    `allow_escapes`, `intercept`, `parallel` and `stall_timeout`";

/// A message for the user, and the code that it refers to.
type Mistake = (Span, String);

/// The parts of `HEAD async fn NAME() OUTPUT { BODY }`.
struct Function {
    head: TokenStream,
    name: Ident,
    output: TokenStream,
    /// The function without its attributes and visibility.
    inner: TokenStream,
}

/// The arguments of an attribute, which have the form `name = value`. `pinned` alone means `pinned = true`.
struct Options(Vec<(Ident, TokenStream)>);

pub(crate) fn main(options: TokenStream, item: TokenStream) -> Result<TokenStream, Mistake> {
    let options = Options::parse(options)?;
    options.allow(&["cores", "pinned"], "the options are `cores` and `pinned`")?;
    Ok(on_real_cores("main", "", &options, Function::parse(item)?))
}

pub(crate) fn test(options: TokenStream, item: TokenStream) -> Result<TokenStream, Mistake> {
    let options = Options::parse(options)?;
    let function = Function::parse(item)?;
    options.allow(&SIMULATION_OPTIONS, SIMULATION_ADVICE)?;
    let function = if let Some(seeds) = options.get("seeds") {
        simulated(&format!("{SUPPORT}::simulate"), call("::ringwise::sim::seeds", seeds), &options, function)
    } else {
        options.allow(&["cores"], "it needs `seeds`, which selects the simulator")?;
        on_real_cores("test", ".cores(1)", &options, function)
    };
    Ok(TokenStream::from_iter([code("#[::core::prelude::v1::test]"), function]))
}

pub(crate) fn simulation(options: TokenStream, item: TokenStream) -> Result<TokenStream, Mistake> {
    let options = Options::parse(options)?;
    options.allow(&SIMULATION_OPTIONS, SIMULATION_ADVICE)?;
    let function =
        Function::parse_with(item, true, "expected an `async fn` with the parameter `world: World`")?;
    let seeds =
        options.get("seeds").ok_or((Span::call_site(), "expected the option `seeds = 100`".into()))?;
    let function = simulated(
        "::ringwise::world::run_in_parallel",
        call("::ringwise::world::seeds", seeds),
        &options,
        function,
    );
    Ok(TokenStream::from_iter([code("#[::core::prelude::v1::test]"), function]))
}

pub(crate) fn compile_error((span, message): Mistake) -> TokenStream {
    let mut tokens = Vec::from_iter(code(&format!("::core::compile_error! {{ {message:?} }}")));
    tokens.iter_mut().for_each(|token| token.set_span(span));
    tokens.into_iter().collect()
}

/// Each option calls the method of `Builder` that has its name, and so overrides the calls in `defaults`.
fn on_real_cores(runner: &str, defaults: &str, options: &Options, function: Function) -> TokenStream {
    let mut arguments = code(&format!("::ringwise::Builder::new(){defaults}"));
    arguments.extend(options.0.iter().map(|(name, value)| call(&format!(".{name}"), value.clone())));
    arguments.extend(code(&format!(", {}()", function.name)));
    function.wrap(call(&format!("{SUPPORT}::{runner}"), arguments))
}

/// Each option calls the method of `sim::Runs` that has its name.
fn simulated(runner: &str, runs: TokenStream, options: &Options, function: Function) -> TokenStream {
    let mut arguments = runs;
    arguments.extend(code(&format!(".timeout({SUPPORT}::SIMULATION_TIMEOUT)")));
    for (name, value) in options.0.iter().filter(|(name, _)| name.to_string() != "seeds") {
        arguments.extend(call(&format!(".{name}"), value.clone()));
    }
    arguments.extend(code(&format!(", {}", function.name)));
    Function { output: TokenStream::new(), ..function }.wrap(call(runner, arguments))
}

impl Function {
    fn parse(item: TokenStream) -> Result<Self, Mistake> {
        Self::parse_with(
            item,
            false,
            "expected an `async fn` without parameters; elsewhere, call `ringwise::block_on`",
        )
    }

    fn parse_with(item: TokenStream, has_parameters: bool, advice: &str) -> Result<Self, Mistake> {
        let tokens = Vec::from_iter(item);
        let start = tokens
            .iter()
            .position(|token| matches!(token, TokenTree::Ident(word) if word.to_string() == "async"));
        let (head, inner) = tokens.split_at(start.unwrap_or(tokens.len()));
        match inner {
            [_, _, TokenTree::Ident(name), TokenTree::Group(parameters), output @ .., _]
                if parameters.stream().is_empty() != has_parameters =>
            {
                Ok(Self {
                    head: stream(head),
                    name: name.clone(),
                    output: stream(output),
                    inner: stream(inner),
                })
            }
            _ => Err((Span::call_site(), advice.into())),
        }
    }

    fn wrap(self, last: TokenStream) -> TokenStream {
        let name = TokenTree::from(self.name).into();
        let body =
            TokenTree::from(Group::new(Delimiter::Brace, TokenStream::from_iter([self.inner, last]))).into();
        TokenStream::from_iter([self.head, code("fn"), name, code("()"), self.output, body])
    }
}

impl Options {
    fn parse(options: TokenStream) -> Result<Self, Mistake> {
        let tokens = Vec::from_iter(options);
        let options = tokens.split(|token| matches!(token, TokenTree::Punct(comma) if *comma == ','));
        let parsed = options.filter(|option| !option.is_empty()).map(|option| match option {
            [TokenTree::Ident(name), TokenTree::Punct(equals), value @ ..] if *equals == '=' => {
                Ok((name.clone(), stream(value)))
            }
            [TokenTree::Ident(name)] if name.to_string() == "pinned" => Ok((name.clone(), code("true"))),
            _ => Err((option[0].span(), "expected an option such as `cores = 2`".into())),
        });
        parsed.collect::<Result<_, _>>().map(Self)
    }

    fn allow(&self, names: &[&str], advice: &str) -> Result<(), Mistake> {
        match self.0.iter().find(|(name, _)| !names.contains(&&*name.to_string())) {
            Some((name, _)) => Err((name.span(), format!("unexpected option `{name}`: {advice}"))),
            None => Ok(()),
        }
    }

    fn get(&self, wanted: &str) -> Option<TokenStream> {
        self.0.iter().find(|(name, _)| name.to_string() == wanted).map(|(_, value)| value.clone())
    }
}

fn call(function: &str, arguments: TokenStream) -> TokenStream {
    code(function).into_iter().chain([Group::new(Delimiter::Parenthesis, arguments).into()]).collect()
}

fn code(text: &str) -> TokenStream {
    text.parse().expect("the text consists of valid tokens")
}

fn stream(tokens: &[TokenTree]) -> TokenStream {
    tokens.iter().cloned().collect()
}
