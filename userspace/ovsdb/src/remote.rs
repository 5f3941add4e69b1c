//! Parses `unix:`, `tcp:` and `ssl:` server addresses and connects to them. See "Active
//! Connections" in ovsdb(7).

use std::{fmt, io, path::PathBuf, str::FromStr, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use super::tls::{self, TlsError, TlsFiles};

/// The port used if a remote doesn't specify one (RFC 7047, 8).
const DEFAULT_PORT: u16 = 6640;

/// The address of one database server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Remote {
    /// A Unix socket.
    Unix(PathBuf),
    /// Plain TCP.
    Tcp {
        /// A host name or IP address.
        host: String,
        /// The TCP port.
        port: u16,
    },
    /// TCP with TLS.
    Ssl {
        /// A host name or IP address.
        host: String,
        /// The TCP port.
        port: u16,
    },
}

/// An error parsing a remote.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// The scheme is unknown, or the host or port is invalid.
    #[error("remote {text:?} {problem}")]
    Invalid {
        /// The rejected remote.
        text: String,
        /// A description of the problem, printed after the remote.
        problem: &'static str,
    },
    /// The list of remotes is empty.
    #[error("no remote was given")]
    Empty,
}

/// An error connecting to a server.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The list of remotes is empty.
    #[error("no remote was given")]
    NoRemote,
    /// The Unix socket does not exist.
    #[error("socket {} does not exist: is ovsdb-server running?", path.display())]
    SocketMissing {
        /// The socket's path.
        path: PathBuf,
    },
    /// The Unix socket exists, but nothing listens on it.
    #[error("socket {} refuses connections: is ovsdb-server running?", path.display())]
    Refused {
        /// The socket's path.
        path: PathBuf,
    },
    /// Permission to connect to the Unix socket was denied.
    #[error(
        "no permission to use socket {}: run as its owner, or as root with CAP_DAC_OVERRIDE",
        path.display()
    )]
    NoPermission {
        /// The socket's path.
        path: PathBuf,
    },
    /// The remote is `ssl:`, but no key and certificates are configured.
    #[error("{remote} needs a private key, a certificate and a CA certificate; none were given")]
    NoTlsFiles {
        /// The server.
        remote: Remote,
    },
    /// The TLS handshake failed, or a key or certificate file cannot be used.
    #[error("cannot establish a TLS connection to {remote}")]
    Tls {
        /// The server.
        remote: Remote,
        /// The TLS error.
        #[source]
        source: Box<TlsError>,
    },
    /// Any other I/O error.
    #[error("cannot connect to {remote}")]
    Io {
        /// The server.
        remote: Remote,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The server did not respond in time.
    #[error("{remote} did not answer within {} s", after.as_secs_f32())]
    TimedOut {
        /// The server.
        remote: Remote,
        /// The timeout that expired.
        after: Duration,
    },
}

/// A byte stream to a server: a Unix socket, TCP or TLS.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

impl Remote {
    /// Parses a comma-separated list of remotes.
    ///
    /// # Errors
    /// Fails if a remote is invalid, or the list is empty.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, RemoteError> {
        let remotes: Vec<Self> = text
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .map(str::parse)
            .collect::<Result<_, _>>()?;
        if remotes.is_empty() {
            return Err(RemoteError::Empty);
        }
        Ok(remotes)
    }

    /// Returns whether the connection is over TLS.
    #[must_use]
    pub const fn is_tls(&self) -> bool {
        matches!(self, Self::Ssl { .. })
    }

    /// Opens a stream to the server. An `ssl:` remote needs `files`.
    pub(crate) async fn connect(
        &self,
        files: Option<&TlsFiles>,
    ) -> Result<Box<dyn Transport>, ConnectError> {
        match self {
            Self::Unix(path) => {
                let stream = connect_unix(path).await;
                stream.map_err(|source| self.unix_socket_error(path, source))
            }
            Self::Tcp { host, port } => Ok(Box::new(self.connect_tcp(host, *port).await?)),
            Self::Ssl { host, port } => {
                let files = files.ok_or_else(|| ConnectError::NoTlsFiles {
                    remote: self.clone(),
                })?;
                let stream = self.connect_tcp(host, *port).await?;
                match tls::connect(files, host, stream).await {
                    Ok(stream) => Ok(Box::new(stream)),
                    Err(source) => Err(ConnectError::Tls {
                        remote: self.clone(),
                        source: Box::new(source),
                    }),
                }
            }
        }
    }

    async fn connect_tcp(&self, host: &str, port: u16) -> Result<TcpStream, ConnectError> {
        let io_error = |source| ConnectError::Io {
            remote: self.clone(),
            source,
        };
        let stream = TcpStream::connect((host, port)).await.map_err(io_error)?;
        stream.set_nodelay(true).map_err(io_error)?;
        Ok(stream)
    }

    fn unix_socket_error(&self, path: &std::path::Path, source: io::Error) -> ConnectError {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::NotFound => ConnectError::SocketMissing { path },
            io::ErrorKind::ConnectionRefused => ConnectError::Refused { path },
            io::ErrorKind::PermissionDenied => ConnectError::NoPermission { path },
            _ => ConnectError::Io {
                remote: self.clone(),
                source,
            },
        }
    }
}

#[cfg(unix)]
async fn connect_unix(path: &std::path::Path) -> io::Result<Box<dyn Transport>> {
    Ok(Box::new(tokio::net::UnixStream::connect(path).await?))
}

/// A stub for Windows, where the kubectl plugin links this crate but tokio doesn't support
/// Unix sockets.
#[cfg(not(unix))]
async fn connect_unix(_: &std::path::Path) -> io::Result<Box<dyn Transport>> {
    Err(io::ErrorKind::Unsupported.into())
}

impl FromStr for Remote {
    type Err = RemoteError;

    fn from_str(text: &str) -> Result<Self, RemoteError> {
        const BAD_SCHEME: &str = "must be unix:<path>, tcp:<host>[:<port>] or ssl:<host>[:<port>]";
        let error = |problem| RemoteError::Invalid {
            text: text.into(),
            problem,
        };
        let (scheme, rest) = match text.split_once(':') {
            Some(("unix", path)) if !path.is_empty() => return Ok(Self::Unix(path.into())),
            Some((scheme @ ("tcp" | "ssl"), rest)) => (scheme, rest),
            _ => return Err(error(BAD_SCHEME)),
        };

        let (host, port) =
            parse_host_and_port(rest).ok_or_else(|| error("has an invalid host or port"))?;
        let host = host.to_owned();
        Ok(if scheme == "ssl" {
            Self::Ssl { host, port }
        } else {
            Self::Tcp { host, port }
        })
    }
}

/// Parses `HOST` or `HOST:PORT`. An IPv6 address must be enclosed in brackets.
fn parse_host_and_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = if let Some(bracketed) = text.strip_prefix('[') {
        let (host, suffix) = bracketed.split_once(']')?;
        host.parse::<std::net::Ipv6Addr>().ok()?;
        let port = if suffix.is_empty() {
            DEFAULT_PORT
        } else {
            suffix.strip_prefix(':')?.parse::<u16>().ok()?
        };
        (host, port)
    } else if let Some((host, port)) = text.split_once(':') {
        (host, port.parse::<u16>().ok()?)
    } else {
        (text, DEFAULT_PORT)
    };
    if host.is_empty() || port == 0 {
        return None;
    }
    Some((host, port))
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, host, port) = match self {
            Self::Unix(path) => return write!(f, "unix:{}", path.display()),
            Self::Tcp { host, port } => ("tcp", host, port),
            Self::Ssl { host, port } => ("ssl", host, port),
        };
        if host.contains(':') {
            write!(f, "{scheme}:[{host}]:{port}")
        } else {
            write!(f, "{scheme}:{host}:{port}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remotes_round_trip_through_display() {
        for text in [
            "unix:/run/openvswitch/db.sock",
            "tcp:10.0.0.1:6642",
            "tcp:[fd00::1]:6642",
            "tcp:central.example:6642",
            "ssl:[fd00::1]:6642",
            "ssl:central.example:6642",
        ] {
            assert_eq!(text.parse::<Remote>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn missing_port_defaults_to_6640() {
        assert_eq!(
            Remote::parse_list("tcp:[::1], tcp:a,").unwrap(),
            ["tcp:[::1]:6640", "tcp:a:6640"].map(|text| text.parse().unwrap())
        );
    }

    #[test]
    fn invalid_remotes_are_rejected() {
        for text in [
            "",
            "unix:",
            "tcp:",
            "tcp::1",
            "tcp:a:",
            "tcp:a:0",
            "tcp:a:65536",
            "tcp:[::1",
            "tcp:[x]:1",
            "tcp:[::1]1",
            "/run/db.sock",
            "ssl:",
            "tls:1.2.3.4:6642",
        ] {
            assert!(text.parse::<Remote>().is_err(), "{text}");
        }
        assert_eq!(Remote::parse_list(" ,"), Err(RemoteError::Empty));
    }
}
