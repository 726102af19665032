//! The table of tools. A tool is an async function whose argument type yields its input schema.

pub(super) mod content;
mod health;
mod jobs;
pub(super) mod page;
pub(super) mod pins;
mod schema;
mod versions;

use std::sync::{Arc, LazyLock};

use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use rmcp::{
    ErrorData,
    model::{self, CallToolResult, ContentBlock, JsonObject, ToolAnnotations},
};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Permissions, Server, Service, ToolError};

type Answer = Result<Value, ToolError>;
type ToolFuture = BoxFuture<'static, Result<Output, ToolError>>;

/// The result of a tool.
struct Output {
    answer: Value,
    /// Content, such as an image, that the assistant is shown in place of the answer's text.
    content: Option<Vec<ContentBlock>>,
}

impl From<Value> for Output {
    fn from(answer: Value) -> Output {
        Output {
            answer,
            content: None,
        }
    }
}

/// How a tool changes the node. It decides the tool's hints, and whether it needs `--allow-write`.
#[derive(Clone, Copy, PartialEq)]
enum Effect {
    Reads,
    Adds,
    Removes,
}

struct Tool {
    definition: model::Tool,
    effect: Effect,
    run: Box<dyn Fn(Server, Value) -> serde_json::Result<ToolFuture> + Send + Sync>,
}

static TOOLS: LazyLock<Vec<Tool>> = LazyLock::new(|| {
    [
        content::tools(),
        versions::tools(),
        pins::tools(),
        health::tools(),
        jobs::tools(),
    ]
    .into_iter()
    .flatten()
    .collect()
});

impl Tool {
    fn new<A, F, R>(
        name: &'static str,
        effect: Effect,
        run: fn(Server, A) -> F,
        description: &'static str,
    ) -> Tool
    where
        A: DeserializeOwned + JsonSchema + 'static,
        F: Future<Output = Result<R, ToolError>> + Send + 'static,
        R: Into<Output> + 'static,
    {
        let hints = ToolAnnotations::new()
            .read_only(effect == Effect::Reads)
            .destructive(effect == Effect::Removes);
        let mut definition = model::Tool::new(name, description, JsonObject::new())
            .with_input_schema::<A>()
            .annotate(hints);
        schema::make_portable(Arc::make_mut(&mut definition.input_schema));

        let start = move |server: Server, arguments: Value| -> serde_json::Result<ToolFuture> {
            Ok(run(server, serde_json::from_value(arguments)?)
                .map_ok(Into::<Output>::into)
                .boxed())
        };
        Tool {
            definition,
            effect,
            run: Box::new(start),
        }
    }

    /// Declares the keys of the answer.
    fn with_output(mut self, keys: schema::Keys) -> Tool {
        self.definition.output_schema = Some(Arc::new(schema::of_answer(keys)));
        self
    }

    fn is_allowed(&self, permissions: &Permissions) -> bool {
        self.effect == Effect::Reads || permissions.write
    }

    async fn answer(
        &self,
        service: &Service,
        mut arguments: JsonObject,
    ) -> Result<CallToolResult, ToolError> {
        if !self.is_allowed(&service.permissions) {
            return Err(ToolError::Refused(
                "this server is read-only; the tool requires `ipfs-kit mcp --allow-write`".into(),
            ));
        }

        let server = Server {
            client: service.client().await?,
            permissions: service.permissions.clone(),
        };
        schema::normalize_integers(&mut arguments);
        let running = (self.run)(server, Value::Object(arguments));
        let output = running
            .map_err(|error| ToolError::Refused(format!("invalid arguments: {error}")))?
            .await?;

        let mut result = CallToolResult::structured(page::bounded(output.answer)?);
        if let Some(content) = output.content {
            result.content = content;
        }
        Ok(result)
    }
}

/// The definitions of the tools that `permissions` allow.
pub(super) fn offered(permissions: &Permissions) -> Vec<model::Tool> {
    TOOLS
        .iter()
        .filter(|tool| tool.is_allowed(permissions))
        .map(|tool| tool.definition.clone())
        .collect()
}

/// Runs a tool. Its failure is returned as a result, so that the assistant reads it and can correct
/// its call.
pub(super) async fn call(
    service: &Service,
    name: &str,
    arguments: JsonObject,
) -> Result<CallToolResult, ErrorData> {
    let tool = TOOLS.iter().find(|tool| tool.definition.name == name);
    let tool =
        tool.ok_or_else(|| ErrorData::invalid_params(format!("unknown tool `{name:.100}`"), None))?;

    Ok(match tool.answer(service, arguments).await {
        Ok(result) => result,
        Err(error) => CallToolResult::error(vec![ContentBlock::text(format!(
            "{:.2000}",
            error.to_string()
        ))]),
    })
}
