//! `/api/v2/jobs`: runs a job in the foreground, and submits, follows and controls detached ones.

mod hiding;

use std::time::Duration;

use axum::{body::Body, extract::State, response::Response};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use ipfs_kit_base::{Kind, cid};
use ipfs_kit_jobs::{
    BundleParts, JobList, JobLog, JobState, JobStatus, JobTasks, PackedBundle, RemovedJob, Request,
    WorkerPythons,
};
use ipfs_kit_node::{Job, JobOutput, JobProgress, Node};

use self::hiding::{hide_entries, hide_from, hide_tasks_from, is_own};
use super::Json;
use crate::http::{
    Caller, HttpError, Route,
    Scope::{Read, Tasks, Write},
    access::{Work, owner::OwnerProof},
    params::Params,
    reply,
};

/// The interval of progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// A line of the reply.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobEvent {
    /// The progress of the running job.
    Progress(JobProgress),
    /// The job's output, in the last line.
    Done(JobOutput),
}

/// Runs a job for as long as the request lasts.
pub async fn run(
    node: State<Node>,
    params: Params,
    job: Json<Job>,
) -> Result<Response<Body>, HttpError> {
    run_as(node, Caller::default(), params, job).await
}

/// As [`run`], within the caller's scopes.
pub(super) async fn run_as(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
    Json(mut job): Json<Job>,
) -> Result<Response<Body>, HttpError> {
    caller.check_job(&job)?;
    job.is_unpinned = !caller.has(Write);

    let is_owner =
        OwnerProof::redeem(node.repo().dir(), params.text("owner").unwrap_or_default()).await;
    let jobs = if is_owner {
        node.job_service()?.for_owner()
    } else {
        node.job_service()?.clone()
    };

    let (progress, latest) = watch::channel(JobProgress::default());
    let (mut done, output) = oneshot::channel();
    // The job runs in a separate task, so that a slow reader does not delay it.
    node.tasks().spawn("job", async move {
        tokio::select! {
            result = Node::run_job_on(&jobs, &job, &progress).boxed() => drop(done.send(result)),
            () = done.closed() => {}
        }
    });

    let events = stream::unfold(Some((output, latest)), |running| async move {
        let (mut output, latest) = running?;
        let last = match tokio::time::timeout(PROGRESS_INTERVAL, &mut output).await {
            Ok(Ok(result)) => result.map(JobEvent::Done).map_err(HttpError::from),
            Ok(Err(_)) => Err(HttpError::new(Kind::Offline, "the node is stopping")),
            Err(_) => {
                let progress = latest.borrow().clone();
                return Some((Ok(JobEvent::Progress(progress)), Some((output, latest))));
            }
        };
        Some((last, None))
    });

    let events = events.map_ok(move |mut event| {
        if let JobEvent::Done(output) = &mut event {
            hide_entries(&caller, &mut output.failed);
        }
        event
    });
    reply::lines(params.trailers, events).await
}

/// The rows of the route table for detached jobs and bundles.
pub(super) fn rows() -> Vec<Route> {
    let of_job = |route: Route| route.text("id", "The job's ID").required();
    vec![
        Route::post(
            "/api/v2/jobs/submit",
            Tasks,
            "Submit a job that outlives the request",
            submit,
        )
        .text(
            "key",
            "Idempotency key: a later request to this node with the same key returns the same job",
        )
        .note("Replies when members have copied the input, or have failed to."),
        Route::get(
            "/api/v2/jobs",
            Read,
            "List the detached jobs, the newest first",
            list,
        )
        .or(Tasks)
        .flag("foreground", "Also list this node's foreground jobs")
        .choice("state", JobState::OF_JOBS, "Only those in this state")
        .text("after", "`next` of the previous page")
        .number("limit", "Page size, up to 100"),
        of_job(
            Route::get(
                "/api/v2/jobs/status",
                Read,
                "Show a job and its stages",
                status,
            )
            .or(Tasks),
        )
        .number(
            "wait_ms",
            "How long to wait for the job to end, up to 20,000",
        ),
        of_job(
            Route::get(
                "/api/v2/jobs/tasks",
                Read,
                "List a job's tasks with workers and times",
                tasks,
            )
            .or(Tasks),
        )
        .choice("state", JobState::NAMES, "Only those in this state")
        .number("after", "`next` of the previous page")
        .number("limit", "Page size, up to 1,000"),
        of_job(Route::get(
            "/api/v2/jobs/logs",
            Read,
            "Read what a job's tasks have printed",
            logs,
        ))
        .flag("follow", "Continue until the job ends")
        .flag("failed", "Only failed tasks")
        .lines::<JobLog>(),
        of_job(Route::post(
            "/api/v2/jobs/cancel",
            Tasks,
            "Cancel a job and its tasks",
            cancel,
        )),
        of_job(Route::post(
            "/api/v2/jobs/retry",
            Tasks,
            "Run the remaining tasks of a failed or cancelled job",
            retry,
        ))
        .flag(
            "from_scratch",
            "Discard its results so far, and run everything again",
        ),
        of_job(Route::post(
            "/api/v2/jobs/rm",
            Tasks,
            "Remove an ended job, and release its input and results",
            remove,
        ))
        .note("A token without the scope `write` removes only the jobs that it has submitted."),
        Route::get(
            "/api/v2/jobs/pythons",
            Read,
            "List the workers' Python versions, for a job's libraries",
            pythons,
        )
        .or(Tasks)
        .flag("this-node", "Only this node's, as without a cluster"),
        Route::post(
            "/api/v2/jobs/pack",
            Write,
            "Make a bundle of a program's folder and libraries",
            pack,
        )
        .note("The bundle is protected from garbage collection for an hour."),
    ]
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

fn text(params: &Params, name: &str) -> Option<String> {
    params
        .text(name)
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
}

fn id(params: &Params) -> Result<String, HttpError> {
    text(params, "id").ok_or_else(|| HttpError::invalid("missing parameter `id`: the job's ID"))
}

fn state(params: &Params) -> Result<Option<JobState>, HttpError> {
    serde_json::from_value(text(params, "state").into())
        .map_err(|error| HttpError::invalid(format!("invalid `state`: {error}")))
}

/// The name of the caller's token, if it lacks the scope `write`. Such a token's jobs have a quota,
/// and it can remove only its own.
fn limited_token(caller: &Caller) -> Option<String> {
    caller
        .name()
        .filter(|_| !caller.has(Write))
        .map(str::to_owned)
}

async fn call<T: serde::de::DeserializeOwned>(
    node: &Node,
    request: Request,
) -> Result<T, HttpError> {
    Ok(node.job_service()?.call(request).await?)
}

fn shown_to(node: &Node, caller: &Caller, mut status: JobStatus) -> axum::Json<JobStatus> {
    hide_from(node, caller, &mut status);
    axum::Json(status)
}

async fn submit(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
    Json(mut job): Json<Job>,
) -> Reply<JobStatus> {
    caller.check_job(&job)?;

    // A script is uploaded in a folder, which gives it a name.
    let roots: Vec<_> = job
        .inputs()
        .into_iter()
        .filter_map(|input| cid::parse(input.split('/').next()?).ok())
        .collect();
    let mut uploads = Vec::new();
    for root in roots {
        uploads.push(node.registry().take_upload(root).await?);
    }

    let status = node
        .job_service()?
        .submit(job, text(&params, "key"), limited_token(&caller))
        .boxed()
        .await?;
    Ok(shown_to(&node, &caller, status))
}

async fn pythons(State(node): State<Node>, params: Params) -> Reply<WorkerPythons> {
    let is_local = params.flag("this-node")?.unwrap_or(false);
    Ok(axum::Json(
        node.job_service()?.pythons(is_local).boxed().await?,
    ))
}

async fn pack(State(node): State<Node>, Json(parts): Json<BundleParts>) -> Reply<PackedBundle> {
    Ok(axum::Json(node.job_service()?.pack(parts).boxed().await?))
}

async fn list(State(node): State<Node>, caller: Caller, params: Params) -> Reply<JobList> {
    let limit = params.number("limit")?;
    let state = state(&params)?;
    let after = text(&params, "after");

    let mut list: JobList = if params.flag("foreground")? == Some(true) {
        let listing = node
            .job_service()?
            .list_with_foreground(state, after, limit);
        listing.boxed().await?
    } else {
        call(
            &node,
            Request::List {
                state,
                after,
                limit,
            },
        )
        .await?
    };
    for job in &mut list.jobs {
        hide_from(&node, &caller, job);
    }
    Ok(axum::Json(list))
}

async fn status(State(node): State<Node>, caller: Caller, params: Params) -> Reply<JobStatus> {
    let request = Request::Status {
        id: id(&params)?,
        wait_ms: params.number("wait_ms")?,
    };
    Ok(shown_to(&node, &caller, call(&node, request).await?))
}

async fn tasks(State(node): State<Node>, caller: Caller, params: Params) -> Reply<JobTasks> {
    let after = params.number("after")?;
    let limit = params.number("limit")?;
    let request = Request::Tasks {
        id: id(&params)?,
        state: state(&params)?,
        after,
        limit,
    };

    let mut page: JobTasks = call(&node, request).await?;
    if !caller.has(Read) {
        let job = status_of(&node, id(&params)?).await?;
        hide_tasks_from(&node, &caller, &job, &mut page.tasks);
    }
    Ok(axum::Json(page))
}

async fn status_of(node: &Node, id: String) -> Result<JobStatus, HttpError> {
    call(node, Request::Status { id, wait_ms: None }).await
}

/// Fails unless the job is the caller's, or the caller has the scope `write`.
fn check_may_change(node: &Node, caller: &Caller, job: &JobStatus) -> Result<(), HttpError> {
    if is_own(node, caller, job) {
        return Ok(());
    }
    caller.require(Write, "changing a job that another caller has submitted")
}

async fn cancel(State(node): State<Node>, caller: Caller, params: Params) -> Reply<JobStatus> {
    let id = id(&params)?;
    if !caller.has(Write) {
        check_may_change(&node, &caller, &status_of(&node, id.clone()).await?)?;
    }

    let request = Request::Cancel { id };
    Ok(shown_to(&node, &caller, call(&node, request).await?))
}

async fn retry(State(node): State<Node>, caller: Caller, params: Params) -> Reply<JobStatus> {
    let id = id(&params)?;
    let job = status_of(&node, id.clone()).await?;
    check_may_change(&node, &caller, &job)?;
    if job.push.is_some() {
        caller.require(Write, "a job that pushes its result")?;
    }
    for stage in &job.stages {
        caller.check_start(&Work::of_stage(&stage.kind))?;
    }

    let request = match params.flag("from_scratch")? {
        Some(true) => Request::Restart {
            id,
            token: limited_token(&caller),
        },
        _ => Request::Retry { id },
    };
    Ok(shown_to(&node, &caller, call(&node, request).await?))
}

async fn remove(State(node): State<Node>, caller: Caller, params: Params) -> Reply<RemovedJob> {
    let request = Request::Remove {
        id: id(&params)?,
        token: limited_token(&caller),
    };
    call(&node, request).await.map(axum::Json)
}

async fn logs(State(node): State<Node>, params: Params) -> Result<Response<Body>, HttpError> {
    let state = params
        .flag("failed")?
        .unwrap_or(false)
        .then_some(JobState::Failed);
    let logs =
        node.job_service()?
            .logs(id(&params)?, state, params.flag("follow")?.unwrap_or(false));

    let lines = reply::json_lines(logs.map_err(HttpError::from)).boxed();
    reply::stream(
        reply::StreamType::Lines,
        params.trailers,
        reply::with_keep_alive(lines).boxed(),
    )
    .await
}
