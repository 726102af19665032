//! `top`: health, members, tasks and traffic in the terminal. `sample` reads the API, `screen`
//! draws.

mod sample;
mod screen;

use std::{io::IsTerminal, time::Duration};

use clap::Args;
use ratatui::{
    DefaultTerminal,
    crossterm::event::{self, Event, KeyCode, KeyModifiers},
};
use tokio::sync::mpsc;

use ipfs_kit_base::Tasks;

use super::daemon::Stop;
use crate::cli::{Context, Failure, Need, reach};
use screen::Screen;

const PAGE_ROWS: isize = 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Shows the node and its cluster, updated every second.
#[derive(Args, Debug)]
#[command(
    after_help = "Keys: q quits, Tab changes between members and tasks, the arrow and page keys \
scroll.

Examples:
  ipfs-kit top"
)]
pub(crate) struct TopArgs {}

pub(super) async fn run(context: &Context) -> Result<(), Failure> {
    if !std::io::stdout().is_terminal() {
        return Err(Failure::new(
            "`top` needs a terminal; in scripts, use `ipfs-kit cluster status --format json`",
        ));
    }

    let client = reach::node(context, Need::Daemon)
        .await?
        .client()
        .clone()
        .with_timeout(Some(REQUEST_TIMEOUT));
    // A wrong address or token is an ordinary error, before the screen is taken over.
    client.id().await?;

    let mut stop = Stop::listen()?;
    let tasks = Tasks::new();
    let _sampling = tasks.stop_on_drop();

    let failed = |error| Failure::new(format!("failed to use the terminal: {error}"));
    let mut terminal = ratatui::try_init().map_err(failed)?;
    let outcome = tokio::select! {
        outcome = show(&mut terminal, sample::follow(client, &tasks)) => outcome,
        () = stop.wait() => Ok(()),
    };
    outcome.and(ratatui::try_restore()).map_err(failed)
}

async fn show(
    terminal: &mut DefaultTerminal,
    mut samples: mpsc::Receiver<sample::Sample>,
) -> std::io::Result<()> {
    let (sender, mut input) = mpsc::channel(16);
    std::thread::spawn(move || while sender.blocking_send(event::read()).is_ok() {});

    let mut screen = Screen::default();
    loop {
        terminal.draw(|frame| screen.draw(frame))?;
        tokio::select! {
            Some(sample) = samples.recv() => screen.update(sample),
            Some(event) = input.recv() => if !on_input(&mut screen, &event?) {
                return Ok(());
            },
        }
    }
}

/// Handles an input event. Returns false for the keys that quit.
fn on_input(screen: &mut Screen, event: &Event) -> bool {
    let Event::Key(key) = event else { return true };
    match key.code {
        KeyCode::Char('q') | KeyCode::Esc => return false,
        KeyCode::Char('c') if key.modifiers == KeyModifiers::CONTROL => return false,
        KeyCode::Tab | KeyCode::BackTab => screen.change_table(),
        KeyCode::Up | KeyCode::Char('k') => screen.scroll(-1),
        KeyCode::Down | KeyCode::Char('j') => screen.scroll(1),
        KeyCode::PageUp => screen.scroll(-PAGE_ROWS),
        KeyCode::PageDown => screen.scroll(PAGE_ROWS),
        _ => {}
    }
    true
}
