// SPDX-License-Identifier: GPL-2.0-only
//! The local files of `cman_tool init`: its secrets, and the folder of `--output`.

use std::path::Path;

use anyhow::Result;
use cluster_admin::Progress;
use cluster_admin::Session;
use cluster_admin::draft::SECRETS;
use cluster_admin::procedures::init;
use cluster_admin::request::File;
use cluster_rt::stand_in;
use cmand_config as config;

use crate::agent::files;

pub(crate) fn run(session: Session<'_>, arguments: &init::Arguments) -> Result<Progress> {
    let mut secrets = files::fetch(&arguments.settings.named_files())?;
    if let Some(path) = &arguments.settings.secrets {
        secrets.push(File::private(SECRETS, super::secrets::read(session, path)?));
    }
    let Some(directory) = &arguments.output else {
        return init::run(session, arguments, &secrets);
    };
    stand_in::protect(directory)?;
    let text = arguments.offline(session, cluster_rt::guest::is_this_machine())?;
    write_folder(session, directory, text, secrets)
}

fn write_folder(
    session: Session<'_>,
    directory: &Path,
    text: String,
    mut all: Vec<File>,
) -> Result<Progress> {
    let key =
        std::fs::read(directory.join("cluster.key")).or_else(|_| session.machines.new_key())?;
    all.extend([
        File::private(config::KEY_FILE, key),
        File::private(config::PATH, text.clone()),
    ]);
    for file in &mut all {
        file.path = directory.join(file.path.strip_prefix("/etc/cluster")?);
        file.owner = None;
    }
    all.retain(|file| std::fs::read(&file.path).ok().as_deref() != Some(file.content.bytes()));
    let mut progress = Progress {
        dry_run: session.dry_run,
        configuration: session.dry_run.then_some(text),
        ..Progress::default()
    };
    if all.is_empty() {
        return Ok(progress);
    }
    let step = format!(
        "write {}, to be copied to /etc/cluster on every node",
        directory.display()
    );
    if !session.dry_run {
        session.operator.tell(&step);
        files::install(&all)?;
    }
    progress.steps.push(step);
    Ok(progress)
}
