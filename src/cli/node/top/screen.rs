//! The state of `top`'s screen, and its rendering.

use std::collections::VecDeque;

use ratatui::{
    Frame,
    layout::{
        Constraint::{self, Fill, Length},
        Layout, Rect,
    },
    style::{Color, Style, Stylize},
    text::Line,
    widgets::{Block, Paragraph, RenderDirection, Row, Sparkline, Table, Wrap},
};

use ipfs_kit_base::time::span;
use ipfs_kit_cluster::{model::MemberState, view::ShownState};

use super::sample::{Cluster, Member, Node, Sample, Traffic};
use crate::cli::output::{bytes, printable::printable};

/// Number of traffic samples to keep: more than the columns of a chart, which is half a terminal
/// wide.
const MAX_TRAFFIC_SAMPLES: usize = 300;
/// The lines of a table that are border or heading.
const TABLE_FRAME: u16 = 3;
/// The width that a task needs beside its ID.
const TASK_COLUMNS: u16 = 40;

#[derive(Clone, Copy, Default, PartialEq)]
enum Pane {
    #[default]
    Members,
    Tasks,
}

/// The overall state, shown in the first line.
#[derive(Clone, Copy)]
enum Health {
    Disconnected,
    Loading,
    Standalone,
    NoLeader,
    Healthy,
    Degraded,
}

impl Health {
    fn label_and_color(self) -> (&'static str, Color) {
        match self {
            Health::Disconnected => ("DISCONNECTED", Color::Red),
            Health::Loading => ("LOADING", Color::Gray),
            Health::Standalone => ("RUNNING", Color::Green),
            Health::NoLeader => ("NO LEADER", Color::Red),
            Health::Healthy => ("HEALTHY", Color::Green),
            Health::Degraded => ("DEGRADED", Color::Yellow),
        }
    }
}

#[derive(Default)]
pub(super) struct Screen {
    node: Node,
    node_error: Option<String>,
    cluster: Cluster,
    cluster_error: Option<String>,
    /// Traffic samples, the newest first.
    traffic: VecDeque<Traffic>,
    focus: Pane,
    /// The first visible row of each pane.
    offsets: [usize; 2],
}

impl Screen {
    pub(super) fn update(&mut self, sample: Sample) {
        match sample {
            Sample::Node(Ok((node, traffic))) => {
                self.node = node;
                self.node_error = None;
                self.traffic.push_front(traffic);
                self.traffic.truncate(MAX_TRAFFIC_SAMPLES);
            }
            Sample::Node(Err(error)) => self.node_error = Some(error.to_string()),
            Sample::Cluster(Ok(cluster)) => {
                self.cluster = cluster;
                self.cluster_error = None;
            }
            Sample::Cluster(Err(error)) => {
                self.cluster = Cluster::default();
                self.cluster_error = Some(error.to_string());
            }
        }
    }

    pub(super) fn change_table(&mut self) {
        self.focus = if self.focus == Pane::Members {
            Pane::Tasks
        } else {
            Pane::Members
        };
    }

    pub(super) fn scroll(&mut self, rows: isize) {
        let offset = &mut self.offsets[self.focus as usize];
        *offset = offset.saturating_add_signed(rows);
    }

    pub(super) fn draw(&mut self, frame: &mut Frame) {
        let Rect { width, height, .. } = frame.area();
        let lines = self.summary();
        let wrapped: usize = lines
            .iter()
            .map(|line| line.width() / usize::from(width.max(1)) + 1)
            .sum();
        let at_most =
            |lines: usize, share: u16| Length(lines.min(usize::from(height / share)) as u16);
        let members = at_most(self.cluster.members.len() + usize::from(TABLE_FRAME), 2);
        let [summary, traffic, members, tasks, keys] =
            Layout::vertical([at_most(wrapped, 4), Length(4), members, Fill(1), Length(1)])
                .areas(frame.area());

        frame.render_widget(Paragraph::new(lines).wrap(Wrap { trim: false }), summary);
        let [received, sent] = Layout::horizontal([Fill(1); 2]).areas(traffic);
        frame.render_widget(
            self.chart("In", |traffic| (traffic.rate_in, traffic.total_in))
                .cyan(),
            received,
        );
        frame.render_widget(
            self.chart("Out", |traffic| (traffic.rate_out, traffic.total_out))
                .magenta(),
            sent,
        );

        if self.node.role.is_some() {
            frame.render_widget(self.members(members), members);
            frame.render_widget(self.tasks(tasks), tasks);
        }
        frame.render_widget(" q quit   Tab other table   ↑↓ scroll".dim(), keys);
    }

    /// The overall state, and the reasons for it.
    fn health(&self) -> (Health, Vec<&str>) {
        if let Some(error) = &self.node_error {
            return (Health::Disconnected, vec![error]);
        }
        if self.traffic.is_empty() {
            return (Health::Loading, Vec::new());
        }
        if self.node.role.is_none() {
            let hint = "Not in a cluster; `ipfs-kit cluster init` creates one.";
            return (Health::Standalone, vec![hint]);
        }

        if let Some(error) = &self.cluster_error {
            return (Health::NoLeader, vec![error]);
        }
        if self.cluster.members.is_empty() {
            return (Health::Loading, Vec::new());
        }

        let warnings: Vec<&str> = self.cluster.warnings.iter().map(String::as_str).collect();
        if self.cluster.leader.is_none() {
            (Health::NoLeader, warnings)
        } else if warnings.is_empty() {
            (Health::Healthy, warnings)
        } else {
            (Health::Degraded, warnings)
        }
    }

    fn summary(&self) -> Vec<Line<'static>> {
        let Node {
            role,
            uptime,
            peers,
            block_bytes,
        } = &self.node;
        let (health, reasons) = self.health();
        let (verdict, color) = health.label_and_color();
        let role = role.as_deref().unwrap_or("peer");
        let up = span((uptime * 1000.0) as u64);
        let facts = printable(&format!(
            "  {role}   up {up}   peers {peers}   stored {}",
            bytes(*block_bytes)
        ));

        let first = Line::from(vec![
            format!(" {verdict} ").fg(color).reversed().bold(),
            facts.into(),
        ]);
        std::iter::once(first)
            .chain(
                reasons
                    .into_iter()
                    .map(|reason| Line::from(printable(reason)).fg(color)),
            )
            .collect()
    }

    fn chart(
        &self,
        direction: &str,
        rate_and_total: fn(&Traffic) -> (f64, u64),
    ) -> Sparkline<'static> {
        let (rate, total) = self.traffic.front().map(rate_and_total).unwrap_or_default();
        Sparkline::default()
            .block(Block::bordered().title(format!(
                " {direction} {}/s, total {} ",
                bytes(rate as u64),
                bytes(total)
            )))
            .direction(RenderDirection::RightToLeft)
            .data(
                self.traffic
                    .iter()
                    .map(|traffic| rate_and_total(traffic).0 as u64),
            )
    }

    fn members(&mut self, area: Rect) -> Table<'static> {
        let columns = [
            ("NAME", Fill(1)),
            ("ROLE", Length(6)),
            ("STATE", Length(8)),
            ("TASKS", Length(5)),
            ("LOAD/CORES", Length(10)),
            ("MEM FREE", Length(10)),
            ("DISK FREE", Length(10)),
        ];

        let rows = self
            .cluster
            .members
            .iter()
            .map(|member| self.member_row(member))
            .collect();
        self.table(
            Pane::Members,
            format!(" Members: {} ", self.cluster.members.len()),
            &columns,
            rows,
            area,
        )
    }

    fn member_row(&self, member: &Member) -> Row<'static> {
        let role = if self.cluster.leader.as_ref() == Some(&member.peer) {
            "leader"
        } else {
            &member.role
        };
        let mut cells = vec![
            self.name(&member.peer),
            role.to_owned(),
            member.state.clone(),
        ];

        if let Some(used) = self
            .cluster
            .resources
            .iter()
            .find(|resources| resources.peer == member.peer)
        {
            let load = format!("{:.1}/{}", used.load, used.cores);
            cells.extend([
                used.tasks.to_string(),
                load,
                bytes(used.memory_free),
                bytes(used.disk_free),
            ]);
        }

        row(&cells).fg(match ShownState::parse(&member.state) {
            Some(ShownState::Logged(MemberState::Alive)) => Color::Reset,
            Some(ShownState::Logged(MemberState::Lost)) => Color::Red,
            _ => Color::Yellow,
        })
    }

    fn tasks(&mut self, area: Rect) -> Table<'static> {
        let id_width = self
            .cluster
            .tasks
            .first()
            .map_or(2, |task| task.id.len() as u16);
        // IDs are shown whole or not at all: a truncated one is useless to other commands.
        let id_width = if id_width + TASK_COLUMNS <= area.width {
            id_width
        } else {
            0
        };
        let columns = [
            ("KIND", Fill(1)),
            ("STATE", Length(8)),
            ("WORKER", Fill(1)),
            ("TRY", Length(3)),
            ("ID", Length(id_width)),
        ];

        let rows = self.cluster.tasks.iter().map(|task| {
            let worker = task
                .worker
                .as_deref()
                .map(|peer| self.name(peer))
                .unwrap_or_default();
            let attempts = task.attempts.unwrap_or_default().to_string();
            row(&[
                task.kind.clone().unwrap_or_default(),
                task.state.clone(),
                worker,
                attempts,
                task.id.clone(),
            ])
        });

        self.table(
            Pane::Tasks,
            " Running and pending tasks ".into(),
            &columns,
            rows.collect(),
            area,
        )
    }

    fn table(
        &mut self,
        pane: Pane,
        title: String,
        columns: &[(&'static str, Constraint)],
        rows: Vec<Row<'static>>,
        area: Rect,
    ) -> Table<'static> {
        let hidden = rows
            .len()
            .saturating_sub(area.height.saturating_sub(TABLE_FRAME).into());
        let offset = &mut self.offsets[pane as usize];
        *offset = hidden.min(*offset);

        let more = if *offset < hidden { " ↓ more " } else { "" };
        let border = if self.focus == pane {
            Style::new()
        } else {
            Style::new().dim()
        };

        Table::new(
            rows.into_iter().skip(*offset),
            columns.iter().map(|(_, width)| *width),
        )
        .header(Row::new(columns.iter().map(|(heading, _)| *heading)).bold())
        .block(
            Block::bordered()
                .title(title)
                .title_bottom(more)
                .border_style(border),
        )
    }

    /// A member's name; with the end of its peer ID if the name is missing or not unique.
    fn name(&self, peer: &str) -> String {
        let members = &self.cluster.members;
        let name = members
            .iter()
            .find(|member| member.peer == peer)
            .and_then(|member| member.name.as_deref());
        let namesakes = members.iter().filter(|other| other.name.as_deref() == name);
        if let Some(name) = name
            && namesakes.count() == 1
        {
            return name.to_owned();
        }

        let suffix = peer.get(peer.len().saturating_sub(6)..).unwrap_or(peer);
        format!("…{suffix} {}", name.unwrap_or_default())
    }
}

fn row(cells: &[String]) -> Row<'static> {
    Row::new(cells.iter().map(|cell| printable(cell)))
}
