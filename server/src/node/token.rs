//! The cluster's shared join token: taken from the configuration or the data directory, or generated for a new cluster.
//!
//! ```text
//! <data>/join-token    one line, readable by its owner only
//! ```

use crate::config::{Auto, Config, Secret, Setting};
use anyhow::{Context, bail};
use common::terminal::shell_word;
use disk::{RealVfs, Vfs};
use std::fs;
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

pub fn path(dir: &Path) -> PathBuf {
    dir.join("join-token")
}

/// A join token and its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Token {
    Given(Secret),
    /// From the data directory.
    Saved(Secret),
    Generated(Secret),
}

impl Token {
    pub fn secret(&self) -> &Secret {
        match self {
            Token::Given(secret) | Token::Saved(secret) | Token::Generated(secret) => secret,
        }
    }

    /// Returns the token as a shell argument for starting another node. Only a newly generated token is shown
    /// literally, because the user cannot know it yet.
    pub fn argument(&self, dir: &Path) -> String {
        match self {
            // Refer to the token file even for a configured token, because another shell may lack the environment
            // variable.
            Token::Given(_) | Token::Saved(_) => {
                format!("\"$(cat {})\"", shell_word(&path(dir).to_string_lossy()))
            }
            Token::Generated(secret) => secret.reveal().to_string(),
        }
    }
}

/// Chooses this node's token. `member` says whether the data directory already belongs to a cluster.
pub fn choose(config: &Config, member: bool, random: impl Fn() -> u128) -> anyhow::Result<Token> {
    if let Auto::Set(token) = &config.join_token {
        return Ok(Token::Given(token.clone()));
    }
    let path = path(&config.data_dir);
    match fs::read_to_string(&path) {
        Ok(text) => Secret::parse(text.trim_end()).map(Token::Saved).with_context(|| {
            format!(
                "{} holds no token; copy it from another node's data directory, or give it with --join-token",
                path.display()
            )
        }),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("reading {}", path.display()))
        }
        // Do not generate a token for a node that joins: the other nodes would reject it.
        Err(_) if !config.join.0.is_empty() && config.trusts_token() => bail!(
            "joining {} needs its token: give it with --join-token or SARSEN_JOIN_TOKEN; the first node printed it and keeps it \
             in its data directory as `join-token`",
            config.join.0.join(",")
        ),
        Err(_) => {
            if member {
                tracing::info!(file = %path.display(), "no join token was found; generated a new one");
            }
            let drawn = Secret::parse(&cluster_transport::Token::draw(random()))
                .context("BUG: invalid generated token")?;
            Ok(Token::Generated(drawn))
        }
    }
}

/// Returns whether the token file in `dir` contains `token`.
pub fn is_saved(dir: &Path, token: &Secret) -> bool {
    fs::read_to_string(path(dir)).is_ok_and(|text| text.trim_end() == token.reveal())
}

/// Saves the token for the next start, and for the user to add more nodes with. A crash leaves the old or the new token.
pub fn save(dir: &Path, token: &Secret) -> anyhow::Result<()> {
    let path = path(dir);
    let temporary = path.with_extension("tmp");
    let write = || {
        let mut file =
            fs::OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(&temporary)?;
        // `mode` applies only on creation, and an existing file may have other permissions.
        file.set_permissions(fs::Permissions::from_mode(0o600))?;
        file.write_all(format!("{}\n", token.reveal()).as_bytes())?;
        file.sync_all()?;
        RealVfs.rename(&temporary, &path)?;
        anyhow::Ok(RealVfs.sync_dir(dir)?)
    };
    write().with_context(|| format!("saving the join token in {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Peers;

    #[test]
    fn a_token_is_drawn_once_kept_for_its_owner_only_and_replaced_by_a_given_one() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config { data_dir: dir.path().to_path_buf(), ..Config::default() };
        let drawn = choose(&config, false, || 7).unwrap();
        assert_eq!(drawn.argument(dir.path()), format!("tls-{:032x}", 7));
        save(dir.path(), drawn.secret()).unwrap();
        let kept = choose(&config, true, || 8).unwrap();
        assert_eq!(kept, Token::Saved(drawn.secret().clone()));
        assert!(
            kept.argument(dir.path()).contains("join-token") && !kept.argument(dir.path()).contains("0007")
        );
        let rights = fs::metadata(path(dir.path())).unwrap().permissions().mode();
        assert_eq!(rights & 0o777, 0o600);
        config.join_token = Auto::Set(Secret::parse("another-token").unwrap());
        let given = choose(&config, true, || 8).unwrap();
        assert_eq!(given.secret().reveal(), "another-token");
        assert_eq!(given.argument(dir.path()), kept.argument(dir.path()));
        save(dir.path(), given.secret()).unwrap();
        config.join_token = Auto::Auto;
        assert_eq!(choose(&config, true, || 8).unwrap().secret(), given.secret());
    }

    #[test]
    fn a_kept_token_is_replaced_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|text| Secret::parse(text).unwrap());
        save(dir.path(), &old).unwrap();
        // A hard link shows whether the file is replaced or modified in place.
        fs::hard_link(path(dir.path()), dir.path().join("link")).unwrap();
        save(dir.path(), &new).unwrap();
        assert!(is_saved(dir.path(), &new));
        assert_eq!(fs::read_to_string(dir.path().join("link")).unwrap(), "old\n");
    }

    #[test]
    fn joining_without_a_token_is_refused_with_where_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let join = Peers(vec!["a:1".to_string()]);
        let config = Config { data_dir: dir.path().to_path_buf(), join, ..Config::default() };
        let error = choose(&config, false, || 7).unwrap_err().to_string();
        assert!(error.contains("SARSEN_JOIN_TOKEN") && error.contains("`join-token`"), "{error}");
        fs::write(path(dir.path()), "n o\n").unwrap();
        assert!(choose(&config, false, || 7).unwrap_err().to_string().contains("holds no token"));
    }
}
