//! The names of a job's scripts. A program travels as a CID, so the node that is given the job
//! takes each name from the program's path, or from its bundle.

use ipfs_kit_base::{Cid, cid};
use ipfs_kit_worker::{Bundle, SENT_PROGRAM};

use super::{Error, Job, Jobs, status::shortened};

/// The names are part of a job's row in the cluster's log.
const MAX_SCRIPT_BYTES: usize = 64;

/// The last part of a path, if it can be a script's name.
pub(crate) fn name_in(path: &str) -> Option<String> {
    let name = path.rsplit('/').next()?;
    let is_name = !name.is_empty() && !name.contains(char::is_control) && cid::parse(name).is_err();
    is_name.then(|| shortened(name, MAX_SCRIPT_BYTES))
}

/// Puts a script's name in place of the path under which the worker ran it, in a log or an error.
pub(crate) fn with_name(text: &str, script: Option<&str>) -> String {
    let Some(script) = script else {
        return text.into();
    };

    let mut named = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(SENT_PROGRAM) {
        // Python makes the path absolute: `File "/FOLDER/./program", line 3`.
        let in_traceback = before
            .rfind("File \"/")
            .map(|start| start + "File \"".len())
            .filter(|start| after.starts_with('"') && !before[*start..].contains(['"', '\n']));
        let is_whole_word = (before.is_empty() || before.ends_with(char::is_whitespace))
            && (after.is_empty() || after.starts_with([':', ' ', '\n']));

        match in_traceback {
            Some(start) => named.extend([&before[..start], script]),
            None if is_whole_word => named.extend([before, script]),
            None => named.extend([before, SENT_PROGRAM]),
        }
        rest = after;
    }
    named + rest
}

impl Jobs {
    /// As [`Jobs::resolve_inputs`], and records the name of each stage's script in the job.
    pub(super) async fn resolve_with_scripts(&self, job: &mut Job) -> Result<Vec<Cid>, Error> {
        let given = job.programs()?;
        let inputs = self.resolve_inputs(job).await?;

        job.scripts.clear();
        for (given, resolved) in given.into_iter().zip(job.programs()?) {
            let in_path = given.filter(|path| path.contains('/'));
            let script = match (in_path.as_deref().and_then(name_in), resolved) {
                (None, Some(program)) => self.entry_point(&program).await?,
                (script, _) => script,
            };
            job.scripts.push(script);
        }
        Ok(inputs)
    }

    /// The name of the file that a bundle starts. A stage reports an invalid bundle itself.
    async fn entry_point(&self, program: &str) -> Result<Option<String>, Error> {
        let program = self.resolve(program).await?;
        let (_, is_folder) = self.link("", program).await?;
        if !is_folder {
            return Ok(None);
        }

        let bundle = Bundle::read(&self.content, program).await.ok();
        Ok(bundle.and_then(|bundle| name_in(&bundle.manifest.entry)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_path_of_the_program_gets_the_name() {
        for (text, expected) in [
            (
                "  File \"/my repo/tasks/1/./program\", line 3, in <module>",
                "  File \"bad.py\", line 3, in <module>",
            ),
            (
                "./program: line 2: x\n./program: no",
                "bad.py: line 2: x\nbad.py: no",
            ),
            ("cannot open ../program: no", "cannot open ../program: no"),
            (
                "read ./programs/a ./program.c",
                "read ./programs/a ./program.c",
            ),
        ] {
            assert_eq!(with_name(text, Some("bad.py")), expected);
        }
    }
}
