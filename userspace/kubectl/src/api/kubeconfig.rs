//! Makes a client from the user's kubeconfig. That file holds secrets, so no error quotes its content.

use std::{error::Error, fs::File, io::Read as _};

use anyhow::{Context as _, anyhow, ensure};
use kube::{
    Client, Config,
    client::AuthError,
    config::{AuthInfo, Context, Kubeconfig, KubeconfigError, NamedContext},
};
use secrecy::ExposeSecret as _;

use crate::args::Access;

/// Bytes. No server accepts a longer header.
const MAX_TOKEN: u64 = 1 << 20;

pub(super) fn client(access: &Access) -> anyhow::Result<Client> {
    let config = read(access).map_err(|error| anyhow!(describe(&error)));
    let mut config = config.context("cannot use the kubeconfig")?;
    // kube would also retry the 503 of a dead node.
    config.default_retry = false;
    if let Some(user) = &access.as_user {
        config.auth_info.impersonate = Some(user.clone());
        config.auth_info.impersonate_groups = Some(access.as_group.clone());
    }
    trim_token(&mut config.auth_info)?;
    Client::try_from(config).map_err(|error| {
        let other = "the kubeconfig's certificates, key or proxy cannot be used";
        anyhow!(redacted(&error).unwrap_or_else(|| other.to_owned()))
    })
}

fn read(access: &Access) -> Result<Config, KubeconfigError> {
    let mut file = match &access.kubeconfig {
        Some(path) => Kubeconfig::read_from(path)?,
        None => Kubeconfig::read()?,
    };
    file.current_context = access.context.clone().or(file.current_context);
    if let (None, Some(_)) = (&file.current_context, &access.cluster) {
        file.current_context = Some(String::new());
        file.contexts.push(NamedContext {
            context: Some(Context::default()),
            ..NamedContext::default()
        });
    }
    for context in file
        .contexts
        .iter_mut()
        .filter_map(|it| it.context.as_mut())
    {
        context.user = access.user.clone().or(context.user.take());
        if let Some(cluster) = &access.cluster {
            context.cluster.clone_from(cluster);
        }
    }
    Config::try_from(file)
}

/// Removes the line break that `echo` has given to a token. kube panics at a token that is no valid header.
fn trim_token(user: &mut AuthInfo) -> anyhow::Result<()> {
    let token = match (&user.token, &user.token_file) {
        (Some(token), _) => token.expose_secret().to_owned(),
        (None, Some(path)) => {
            let mut token = String::new();
            let read =
                File::open(path).and_then(|it| it.take(MAX_TOKEN).read_to_string(&mut token));
            read.context("cannot read the kubeconfig's token file")?;
            token
        }
        (None, None) => return Ok(()),
    };
    ensure!(
        http::HeaderValue::from_str(token.trim()).is_ok(),
        "the kubeconfig's token has a character that an HTTP header cannot hold"
    );
    user.token = Some(token.trim().into());
    Ok(())
}

/// Our words for an error that may quote the output of a credential plugin; `None` for any other error.
pub(super) fn redacted(error: &(dyn Error + 'static)) -> Option<String> {
    let mut causes = std::iter::successors(Some(error), |&it| it.source());
    Some(match causes.find_map(|it| it.downcast_ref())? {
        AuthError::AuthExecStart(error) => format!("cannot start the credential plugin: {error}"),
        AuthError::AuthExecRun { out, .. } => format!(
            "the credential plugin failed ({}): run it by hand to see its output",
            out.status
        ),
        _ => "the kubeconfig's user has no usable credentials".to_owned(),
    })
}

fn describe(error: &KubeconfigError) -> String {
    match error {
        KubeconfigError::Parse(error) => {
            let line = error.location().map(|it| format!(" in line {}", it.line()));
            format!("it has invalid YAML{}", line.unwrap_or_default())
        }
        KubeconfigError::CurrentContextNotSet => {
            "it has no current-context: set one, or use --context".to_owned()
        }
        KubeconfigError::LoadContext(name) => format!("it has no context {name}"),
        KubeconfigError::LoadClusterOfContext(name) => format!("it has no cluster {name}"),
        KubeconfigError::ReadConfig(error, path) => format!("{}: {error}", path.display()),
        KubeconfigError::FindPath => "none was found: set KUBECONFIG".to_owned(),
        _ => "its server, proxy, certificates or key cannot be read".to_owned(),
    }
}
