//! The output of `dynamokv settings`: the settings of the whole cluster.
//!
//! A *switch* is a setting that turns a feature on after an upgrade. The table shows a switch only
//! while it is off.

use std::fmt::Write as _;

use dynamokv::api::KeyspaceSettings;
use dynamokv_rpc::pb::{Member, SettingsResponse};
use serde::Serialize;

use super::{name_of, names_of};
use crate::escape;
use crate::output::{Ink, Tone, View, lines};

/// The settings of the whole cluster.
#[derive(Debug, Serialize)]
pub(crate) struct ClusterSettings {
    version: u64,
    /// The node that made the last change.
    writer: Option<String>,
    settings: Vec<Setting>,
    #[serde(skip)]
    writer_name: String,
}

#[derive(Debug, Serialize)]
struct Setting {
    name: String,
    value: String,
    /// Whether the value was set; otherwise it is the default.
    set: bool,
    meaning: String,
    /// Members that do not support the feature.
    unaware: Vec<String>,
    #[serde(skip)]
    unaware_names: String,
}

impl Setting {
    /// Returns whether it turns on a feature after an upgrade.
    fn is_switch(&self) -> bool {
        ["on", "off"].contains(&self.value.as_str()) && self.name != "withhold-degraded"
    }
}

impl ClusterSettings {
    pub(crate) fn new(answer: SettingsResponse, members: &[Member]) -> Self {
        let settings = answer.settings.into_iter().map(|setting| Setting {
            name: setting.name,
            value: setting.value,
            set: setting.set,
            meaning: setting.meaning,
            unaware_names: names_of(members, &setting.unaware),
            unaware: setting.unaware,
        });
        Self {
            version: answer.version,
            writer_name: name_of(members, &answer.writer).to_owned(),
            writer: Some(answer.writer).filter(|writer| !writer.is_empty()),
            settings: settings.collect(),
        }
    }

    fn has_switch_off(&self) -> bool {
        let mut switches = self.settings.iter().filter(|of| of.is_switch());
        switches.any(|switch| switch.value == "off")
    }
}

impl View for ClusterSettings {
    fn human(&self, ink: Ink) -> String {
        let is_shown = |setting: &&Setting| !setting.is_switch() || setting.value == "off";

        let mut table = ink.table(&["SETTING", "VALUE", "", "MEANING"]);
        for setting in self.settings.iter().filter(is_shown) {
            let (origin, tone) = match setting.set {
                true => ("set", Tone::Plain),
                false => ("default", Tone::Dim),
            };
            table.add_row([
                ink.cell(Tone::Plain, &setting.name),
                ink.cell(Tone::Plain, &setting.value),
                ink.cell(tone, origin),
                ink.cell(Tone::Dim, &setting.meaning),
            ]);
        }

        let mut text = lines(table);
        for setting in &self.settings {
            // For a keyspace, `unaware` has the members that its drop or creation waits for.
            // `dynamokv keyspace list` shows those.
            if !setting.unaware.is_empty() && KeyspaceSettings::keyspace_of(&setting.name).is_none()
            {
                let name = &setting.name;
                let nodes = escape::line(&setting.unaware_names);
                let _ = writeln!(
                    text,
                    "{name} cannot be enabled yet: not supported by {nodes}"
                );
            }
        }

        if !self.has_switch_off() {
            text += "no upgrade switch is waiting; --output json lists them\n";
        }
        if self.writer.is_some() {
            let _ = writeln!(
                text,
                "version {}, changed by {}",
                self.version,
                escape::line(&self.writer_name)
            );
        }
        text
    }
}
