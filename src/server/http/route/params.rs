//! Sans-IO: the query parameters of a row, as its handler reads them from `Params`.

use super::Route;

/// A query parameter.
pub struct Param {
    pub name: &'static str,
    pub about: &'static str,
    pub kind: ParamType,
    pub is_required: bool,
}

/// The values of a query parameter.
#[derive(Clone, Copy)]
pub enum ParamType {
    Text,
    /// A text that may be repeated.
    Texts,
    Flag,
    /// A whole number from 0.
    Number,
    /// A whole number that may be negative.
    Integer,
    /// A span of time such as `30s`.
    Duration,
    Choice(&'static [&'static str]),
}

impl Param {
    /// An optional parameter.
    pub const fn new(name: &'static str, kind: ParamType, about: &'static str) -> Param {
        Param {
            name,
            about,
            kind,
            is_required: false,
        }
    }
}

impl Route {
    /// One required `arg`.
    pub fn arg(self, about: &'static str) -> Route {
        self.text("arg", about).required()
    }

    /// One `arg` or more.
    pub fn args(self, about: &'static str) -> Route {
        self.param("arg", ParamType::Texts, about).required()
    }

    pub fn text(self, name: &'static str, about: &'static str) -> Route {
        self.param(name, ParamType::Text, about)
    }

    pub fn flag(self, name: &'static str, about: &'static str) -> Route {
        self.param(name, ParamType::Flag, about)
    }

    pub fn number(self, name: &'static str, about: &'static str) -> Route {
        self.param(name, ParamType::Number, about)
    }

    pub(crate) fn integer(self, name: &'static str, about: &'static str) -> Route {
        self.param(name, ParamType::Integer, about)
    }

    pub fn duration(self, name: &'static str, about: &'static str) -> Route {
        self.param(name, ParamType::Duration, about)
    }

    pub(crate) fn choice(
        self,
        name: &'static str,
        values: &'static [&'static str],
        about: &'static str,
    ) -> Route {
        self.param(name, ParamType::Choice(values), about)
    }

    /// Makes the last parameter required.
    pub fn required(self) -> Route {
        self.require_last(true)
    }

    /// Makes the last parameter optional.
    pub fn optional(self) -> Route {
        self.require_last(false)
    }

    fn require_last(mut self, is_required: bool) -> Route {
        self.params
            .last_mut()
            .expect("a parameter comes first")
            .is_required = is_required;
        self
    }

    fn param(mut self, name: &'static str, kind: ParamType, about: &'static str) -> Route {
        self.params.push(Param::new(name, kind, about));
        self
    }
}
