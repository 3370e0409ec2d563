//! Completes the commands that the plugin prints, so that each runs as printed: under the name by which the user
//! called it, and against the same cluster and installation.

use std::path::Path;
use std::sync::OnceLock;

use crate::config::ClientConfig;

static CALLER: OnceLock<Caller> = OnceLock::new();

/// How the user called the plugin.
#[derive(Debug)]
pub(crate) struct Caller {
    program: String,
    /// The flags that select the cluster and the installation, with their values quoted for a shell.
    flags: Vec<(&'static str, String)>,
}

impl Caller {
    fn new(program: &Path, config: &ClientConfig) -> Self {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_on_path = (program.parent()).is_none_or(|folder| {
            folder.as_os_str().is_empty() || std::env::split_paths(&path).any(|it| it == folder)
        });
        let is_plugin = program
            .file_stem()
            .is_some_and(|name| name == "kubectl-swimlet");
        let flags = [
            (
                "-n",
                Some(config.namespace.clone()).filter(|it| it != "swimlet-system"),
            ),
            (
                "--lease",
                Some(config.lease.clone()).filter(|it| it != "swimlet-aggregator"),
            ),
            (
                "--kubeconfig",
                config
                    .kubeconfig
                    .as_ref()
                    .map(|path| path.display().to_string()),
            ),
            ("--context", config.context.clone()),
            ("--as", config.as_user.clone()),
        ];
        let groups = config
            .as_groups
            .iter()
            .map(|group| ("--as-group", Some(group.clone())));
        let flags = flags.into_iter().chain(groups);
        Self {
            program: if is_plugin && is_on_path {
                "kubectl swimlet".to_owned()
            } else {
                quote(&program.to_string_lossy())
            },
            flags: flags
                .filter_map(|(flag, value)| Some((flag, quote(&value?))))
                .collect(),
        }
    }

    /// Returns `None` unless `command` starts with swimlet's name and a subcommand, or with `kubectl` or `helm`.
    fn complete(&self, command: &str) -> Option<String> {
        let own = command
            .strip_prefix("kubectl swimlet ")
            .or(command.strip_prefix("swimlet "));
        let (program, rest) = match own {
            Some(rest) => (self.program.as_str(), rest),
            None => command
                .split_once(' ')
                .filter(|it| matches!(it.0, "kubectl" | "helm"))?,
        };
        let (arguments, comment) = rest.split_at(
            rest.find("  #")
                .map_or(rest.len(), |at| rest[..at].trim_end().len()),
        );
        let flag = |(flag, value): &(&'static str, String)| {
            let flag = match (*flag, program) {
                (flag, _) if own.is_some() => flag,
                ("-n" | "--lease", _) => return None,
                ("--context", "helm") => "--kube-context",
                ("--as", "helm") => "--kube-as-user",
                ("--as-group", "helm") => "--kube-as-group",
                (flag, _) => flag,
            };
            (!arguments.split(' ').any(|word| word == flag)).then(|| format!(" {flag} {value}"))
        };
        let flags = String::from_iter(self.flags.iter().filter_map(flag));
        // kubectl takes a plugin's flags only after its name.
        Some(
            if own.is_none()
                && (arguments.contains(['|', ';', '&', '>']) || arguments.contains(" -- "))
            {
                format!("{program}{flags} {arguments}{comment}")
            } else {
                format!("{program} {arguments}{flags}{comment}")
            },
        )
    }
}

/// Records how this process was called.
pub(crate) fn remember(config: &ClientConfig) {
    let program = std::env::args_os()
        .next()
        .unwrap_or_else(|| "swimlet".into());
    CALLER.get_or_init(|| Caller::new(Path::new(&program), config));
}

/// Completes a command. Any other text stays as it is.
pub(crate) fn command(command: &str) -> String {
    let completed = CALLER.get().and_then(|caller| caller.complete(command));
    completed.unwrap_or_else(|| command.to_owned())
}

/// Completes the commands in a sentence, which stand in backticks. `space` replaces the spaces in them.
pub(crate) fn in_text(text: &str, space: &str) -> String {
    let is_command = |span: &str| {
        ["swimlet ", "kubectl ", "helm "]
            .iter()
            .any(|it| span.starts_with(it))
    };
    let complete = |(index, span): (usize, &str)| match span.strip_suffix('`') {
        Some(quoted) if index > 0 && is_command(quoted) => {
            format!("{}`", command(quoted).replace(' ', space))
        }
        _ => span.to_owned(),
    };
    text.split_inclusive('`')
        .enumerate()
        .map(complete)
        .collect()
}

/// Keeps [`in_text`] from taking a part of an operator's reason for a command.
pub(crate) fn literal(reason: &str) -> String {
    reason.replace('`', "'")
}

/// Quotes a word for a POSIX shell, where that is necessary.
pub(crate) fn quote(word: &str) -> String {
    let is_plain = |c: char| {
        c.is_ascii_alphanumeric() || "_-./:=,@+".contains(c) || (cfg!(windows) && c == '\\')
    };
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Output;

    #[test]
    fn a_command_gets_the_callers_name_and_the_flags_that_its_program_takes() {
        let config = ClientConfig {
            kubeconfig: None,
            context: Some("it's prod".to_owned()),
            as_user: None,
            as_groups: Vec::new(),
            namespace: "ops".to_owned(),
            lease: "swimlet-aggregator".to_owned(),
            output: Output::Text,
        };
        for (program, command, expected) in [
            (
                "kubectl-swimlet",
                "swimlet resume --node a",
                "kubectl swimlet resume --node a -n ops --context C",
            ),
            (
                "swimlet",
                "kubectl swimlet status -n ops   # why",
                "swimlet status -n ops --context C   # why",
            ),
            (
                "../a b/kubectl-swimlet",
                "swimlet doctor",
                "'../a b/kubectl-swimlet' doctor -n ops --context C",
            ),
            (
                "swimlet",
                "kubectl get nodes",
                "kubectl get nodes --context C",
            ),
            (
                "swimlet",
                "kubectl logs a | grep b",
                "kubectl --context C logs a | grep b",
            ),
            (
                "swimlet",
                "helm upgrade a",
                "helm upgrade a --kube-context C",
            ),
        ] {
            let completed = Caller::new(Path::new(program), &config).complete(command);
            assert_eq!(completed, Some(expected.replace('C', r"'it'\''s prod'")));
        }
        assert_eq!(
            Caller::new(Path::new("swimlet"), &config).complete("see the manual"),
            None
        );
    }
}
