//! The calls on the setting, the alias and the version numbers, with their times. They are written
//! to a file for `tests/rigs/porcupine`, which checks that each acts as a single copy would.

use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use serde_json::json;

use crate::kernel::now;

#[derive(Clone, Copy)]
pub enum Operation {
    /// A key and its value. Every key is 0 at first.
    Read(&'static str, u64),
    Write(&'static str, u64),
    /// Raises the key `version` by one, to this number.
    Push(u64),
}

struct Call {
    began: Duration,
    /// `None` for a call that may take effect at any later time, or never.
    ended: Option<Duration>,
    operation: Operation,
}

pub struct History {
    file: PathBuf,
    calls: Vec<Call>,
    /// When each push without an answer began, by the CID of its content.
    unanswered_pushes: BTreeMap<String, Duration>,
}

impl History {
    pub fn new(file: PathBuf) -> History {
        History {
            file,
            calls: Vec::new(),
            unanswered_pushes: BTreeMap::new(),
        }
    }

    /// Records a call that has just succeeded.
    pub fn record(&mut self, began: Duration, operation: Operation) {
        let ended = Some(now());
        self.calls.push(Call {
            began,
            ended,
            operation,
        });
    }

    pub fn record_unanswered(&mut self, began: Duration, operation: Operation) {
        let ended = None;
        self.calls.push(Call {
            began,
            ended,
            operation,
        });
    }

    pub fn record_unanswered_push(&mut self, began: Duration, cid: &str) {
        self.unanswered_pushes.insert(cid.to_owned(), began);
    }

    /// Gives a push without an answer its number, if this version is its result.
    pub fn found_version(&mut self, cid: &str, number: u64) {
        if let Some(began) = self.unanswered_pushes.remove(cid) {
            self.record_unanswered(began, Operation::Push(number));
        }
    }

    pub fn latest_version(&self) -> u64 {
        let numbers = self.calls.iter().map(|call| match call.operation {
            Operation::Push(number) => number,
            _ => 0,
        });
        numbers.max().unwrap_or(0)
    }

    pub fn save(&self) {
        let calls = self.calls.iter().map(|call| {
            let (kind, key, value) = match call.operation {
                Operation::Read(key, value) => ("read", key, value),
                Operation::Write(key, value) => ("write", key, value),
                Operation::Push(number) => ("push", "version", number),
            };
            let began = call.began.as_nanos() as u64;
            let ended = call.ended.map(|ended| ended.as_nanos() as u64);
            json!({"kind": kind, "key": key, "value": value, "began": began, "ended": ended})
        });
        fs::write(&self.file, json!(calls.collect::<Vec<_>>()).to_string()).unwrap();
    }
}
