//! The table of tools. A tool is an async function whose argument type yields its input schema.

pub(super) mod content;
mod health;
mod jobs;
pub(super) mod page;
pub(super) mod pins;

use std::sync::LazyLock;

use futures::future::BoxFuture;
use rmcp::{
    ErrorData,
    model::{self, CallToolResult, ContentBlock, JsonObject, ToolAnnotations},
};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Permissions, Server, ToolError};

type Answer = Result<Value, ToolError>;

#[derive(Clone, Copy, PartialEq)]
enum Effect {
    Reads,
    Adds,
    Removes,
}

struct Tool {
    definition: model::Tool,
    effect: Effect,
    run: Box<dyn Fn(Server, Value) -> serde_json::Result<BoxFuture<'static, Answer>> + Send + Sync>,
}

static TOOLS: LazyLock<Vec<Tool>> =
    LazyLock::new(|| [content::tools(), pins::tools(), health::tools(), jobs::tools()].into_iter().flatten().collect());

impl Tool {
    fn new<A, F>(name: &'static str, effect: Effect, run: fn(Server, A) -> F, description: &'static str) -> Tool
    where
        A: DeserializeOwned + JsonSchema + 'static,
        F: Future<Output = Answer> + Send + 'static,
    {
        let hints = ToolAnnotations::new().read_only(effect == Effect::Reads).destructive(effect == Effect::Removes);
        Tool {
            definition: model::Tool::new(name, description, JsonObject::new()).with_input_schema::<A>().annotate(hints),
            effect,
            run: Box::new(move |server, arguments| Ok(Box::pin(run(server, serde_json::from_value(arguments)?)))),
        }
    }

    fn is_allowed(&self, permissions: &Permissions) -> bool {
        self.effect == Effect::Reads || permissions.write
    }

    async fn answer(&self, server: Server, arguments: JsonObject) -> Answer {
        if !self.is_allowed(&server.permissions) {
            return Err(ToolError::Refused(
                "this server only reads; the tool needs 'ipfs-kit mcp --allow-write'".into(),
            ));
        }
        let running = (self.run)(server, Value::Object(arguments));
        page::bounded(running.map_err(|error| ToolError::Refused(format!("wrong arguments: {error}")))?.await?)
    }
}

pub(super) fn offered(permissions: &Permissions) -> Vec<model::Tool> {
    TOOLS.iter().filter(|tool| tool.is_allowed(permissions)).map(|tool| tool.definition.clone()).collect()
}

/// A tool's failure is a result, so that the assistant reads it and can correct its call.
pub(super) async fn call(server: Server, name: &str, arguments: JsonObject) -> Result<CallToolResult, ErrorData> {
    let tool = TOOLS.iter().find(|tool| tool.definition.name == name);
    let tool = tool.ok_or_else(|| ErrorData::invalid_params(format!("there is no tool '{name:.100}'"), None))?;
    Ok(match tool.answer(server, arguments).await {
        Ok(answer) => CallToolResult::structured(answer),
        Err(error) => CallToolResult::error(vec![ContentBlock::text(format!("{:.2000}", error.to_string()))]),
    })
}
