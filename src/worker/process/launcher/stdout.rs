//! Collects the standard output of the runs of `--each`.
//!
//! A run writes into a pipe. With a file, each opening of `/dev/stdout` would empty the result. The
//! launcher reads the pipe on its only thread, because threads count towards the program's limit.

use std::{
    fs::File,
    io::{self, Write},
    process::{Child, Command, ExitStatus},
    time::Duration,
};

use tokio::{io::AsyncReadExt, net::unix::pipe, runtime::Runtime, time::timeout};

/// How long a process that outlives a successful run may keep its standard output open without
/// writing.
const MAX_SILENCE: Duration = Duration::from_secs(10);
/// How often a silent program is checked for its end.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The capacity of a pipe.
const BUFFER_BYTES: usize = 64 * 1024;

/// How a run went.
pub(super) enum Run {
    Ended(ExitStatus),
    NotStarted(io::Error),
    /// The program succeeded, but a process that it left may still have output to write.
    OutputOpen,
}

/// Runs programs one after another.
pub(crate) struct Collector {
    runtime: Runtime,
    buffer: Vec<u8>,
}

impl Collector {
    pub(super) fn new() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        Ok(Collector {
            runtime,
            buffer: vec![0; BUFFER_BYTES],
        })
    }

    /// Runs a program, and copies into `file` all that it and its descendants print.
    pub(super) fn run(&mut self, mut command: Command, file: &File) -> io::Result<Run> {
        let (reader, writer) = io::pipe()?;
        // The launcher dies when its attempt is stopped. The program inherits this end, so that
        // printing during its grace period does not kill it with SIGPIPE.
        rustix::io::fcntl_setfd(&reader, rustix::io::FdFlags::empty())?;

        let started = command.stdout(writer).spawn();
        // The command has the writing end, which would keep the pipe open.
        drop(command);
        let child = match started {
            Ok(child) => child,
            Err(error) => return Ok(Run::NotStarted(error)),
        };

        let Collector { runtime, buffer } = self;
        runtime.block_on(async {
            let reader = pipe::Receiver::from_owned_fd(reader.into())?;
            copy(child, reader, file, buffer).await
        })
    }
}

async fn copy(
    mut child: Child,
    mut reader: pipe::Receiver,
    mut file: &File,
    buffer: &mut [u8],
) -> io::Result<Run> {
    let mut silence = Duration::ZERO;
    loop {
        match timeout(CHECK_INTERVAL, reader.read(buffer)).await {
            Ok(read) => match read? {
                0 => return child.wait().map(Run::Ended),
                read => {
                    file.write_all(&buffer[..read])?;
                    silence = Duration::ZERO;
                }
            },
            Err(_) => match child.try_wait()? {
                None => {}
                Some(status) if !status.success() => return Ok(Run::Ended(status)),
                Some(_) if silence >= MAX_SILENCE => return Ok(Run::OutputOpen),
                Some(_) => silence += CHECK_INTERVAL,
            },
        }
    }
}
