//! Mock API servers and proxies that listen on 127.0.0.1 and log every request. Tests use the log
//! to compare how kubectl, the plugin and the agent connect.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    path::Path,
    process::{Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use neighsteer_tests::{lab::wait_until, plugin::binary};
use tempfile::TempDir;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

/// The log entry for a request with the kubeconfig's token.
pub const TOKEN_ACCEPTED: &str = "served";

/// Runs a client without extra environment variables.
pub const NO_ENV: &[(&str, &str)] = &[];

/// The request log of a client that never got through.
pub const NO_REQUESTS: &[&str] = &[];

type RequestLog = Arc<Mutex<Vec<String>>>;

trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

pub struct MockNetwork {
    /// The working and home directory for clients.
    dir: TempDir,
    requests: RequestLog,
    ports: Vec<u16>,
    connections: Arc<AtomicUsize>,
    is_shut_down: Arc<AtomicBool>,
}

impl MockNetwork {
    pub fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            requests: RequestLog::default(),
            ports: Vec::new(),
            connections: Arc::default(),
            is_shut_down: Arc::default(),
        }
    }

    pub fn folder(&self) -> &Path {
        self.dir.path()
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.folder().join(name), text).unwrap();
    }

    /// Writes a kubeconfig with the given `cluster` fields and extra `user` fields.
    pub fn write_config(&self, cluster: &str, user: &str) {
        let text = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\ncontexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n\
             clusters: [{{name: c, cluster: {{{cluster}}}}}]\nusers: [{{name: u, user: {{token: invented-token, {user}}}}}]\n"
        );
        self.write("config", &text);
    }

    /// Listens on a free port and returns it. Each connection is handled by `serve` on a new thread.
    fn listen(
        &mut self,
        serve: impl Fn(TcpStream, &RequestLog) -> io::Result<()> + Send + Sync + 'static,
    ) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        self.ports.push(port);
        let serve = Arc::new(serve);
        let requests = Arc::clone(&self.requests);
        let is_shut_down = Arc::clone(&self.is_shut_down);
        let connections = Arc::clone(&self.connections);
        thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !is_shut_down.load(Ordering::SeqCst)) {
                let serve = Arc::clone(&serve);
                let requests = Arc::clone(&requests);
                let connections = Arc::clone(&connections);
                connections.fetch_add(1, Ordering::SeqCst);
                thread::spawn(move || {
                    let _ = serve(client, &requests);
                    connections.fetch_sub(1, Ordering::SeqCst);
                });
            }
        });
        port
    }

    /// Starts an API server that answers every request with an empty list.
    pub fn start_server(&mut self, tls: Option<ServerConfig>) -> u16 {
        let tls = tls.map(Arc::new);
        self.listen(move |client, requests| {
            let mut client: Box<dyn Stream> = match &tls {
                Some(tls) => {
                    let session = ServerConnection::new(Arc::clone(tls)).unwrap();
                    Box::new(StreamOwned::new(session, client))
                }
                None => Box::new(client),
            };
            let request = read_http_head(&mut client)?;
            // `YTpi` and `YTo=` are `a:b` and `a:` in base64.
            if tls.is_none() || request.contains("Bearer invented-token") {
                requests.lock().unwrap().push(TOKEN_ACCEPTED.to_owned());
            } else if request.contains("Basic YTpi") {
                requests.lock().unwrap().push("login a:b".to_owned());
            } else if request.contains("Basic YTo=") {
                requests.lock().unwrap().push("login a:".to_owned());
            }
            let body = r#"{"kind":"List","apiVersion":"v1","metadata":{"resourceVersion":"1"},"items":[]}"#;
            let length = body.len();
            write!(client, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")?;
            client.flush()
        })
    }

    /// Starts an HTTP proxy that refuses every request.
    pub fn refusing_proxy(&mut self) -> u16 {
        self.listen(|mut client, _| {
            read_http_head(&mut client)?;
            client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n")
        })
    }

    /// Starts an HTTP proxy that forwards every request to `server_port`. It logs the method, host
    /// and login.
    pub fn http_proxy(&mut self, server_port: u16) -> u16 {
        self.listen(move |mut client, requests| {
            let request = read_http_head(&mut client)?;
            let words: Vec<_> = request.split_whitespace().collect();
            let method = words[0];
            let target = words[1];
            let host = target.trim_start_matches("http://").split(':').next();
            // The header is `Proxy-Authorization: Basic LOGIN`.
            let login = words
                .iter()
                .skip_while(|word| !word.eq_ignore_ascii_case("proxy-authorization:"))
                .nth(2)
                .unwrap_or(&"-");
            let entry = format!("{method} {} {login}", host.unwrap());
            requests.lock().unwrap().push(entry);
            let mut server = TcpStream::connect(("127.0.0.1", server_port))?;
            if method == "CONNECT" {
                client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
            } else {
                server.write_all(request.as_bytes())?;
            }
            relay(client, server)
        })
    }

    /// Starts a SOCKS5 proxy that forwards every connection to `server_port`. It logs the host and
    /// login.
    pub fn socks_proxy(&mut self, server_port: u16) -> u16 {
        const VERSION: u8 = 5;
        const NO_AUTH: u8 = 0;
        const PASSWORD_AUTH: u8 = 2;
        const LOGIN_ACCEPTED: [u8; 2] = [1, 0];
        const IPV4: u8 = 1;
        self.listen(move |mut client, requests| {
            let _version = read_bytes(&mut client, 1)?;
            let mut login = "-".to_owned();
            let offered_methods = read_string(&mut client)?;
            if offered_methods.contains(char::from(PASSWORD_AUTH)) {
                client.write_all(&[VERSION, PASSWORD_AUTH])?;
                let _version = read_bytes(&mut client, 1)?;
                let user = read_string(&mut client)?;
                let password = read_string(&mut client)?;
                login = format!("{user}:{password}");
                client.write_all(&LOGIN_ACCEPTED)?;
            } else {
                client.write_all(&[VERSION, NO_AUTH])?;
            }
            // The destination is either an IPv4 address or a domain name.
            let address_type = read_bytes(&mut client, 4)?[3];
            let host = match address_type {
                IPV4 => format!("{:?}", read_bytes(&mut client, 4)?),
                _ => read_string(&mut client)?,
            };
            let _port = read_bytes(&mut client, 2)?;
            requests
                .lock()
                .unwrap()
                .push(format!("SOCKS {host} {login}"));
            // Report success, with 0.0.0.0:0 as the bound address.
            client.write_all(&[VERSION, 0, 0, IPV4, 0, 0, 0, 0, 0, 0])?;
            relay(client, TcpStream::connect(("127.0.0.1", server_port))?)
        })
    }

    /// Waits until all connections are closed, so that a late request is not attributed to the next
    /// client.
    fn wait_until_idle(&self) {
        for port in &self.ports {
            // Connections are accepted in order, so this one acts as a barrier.
            let mut barrier = TcpStream::connect(("127.0.0.1", *port)).unwrap();
            barrier.shutdown(Shutdown::Write).unwrap();
            let _ = barrier.read_to_end(&mut Vec::new());
        }
        wait_until(Duration::from_secs(120), "all connections to close", || {
            let open = self.connections.load(Ordering::SeqCst);
            if open == 0 {
                Ok(())
            } else {
                Err(format!("{open} connections are still open"))
            }
        })
        .unwrap();
    }

    /// Runs a client and asserts that the request log equals `expected`. Returns the client's
    /// output.
    #[track_caller]
    pub fn run(
        &self,
        mut client: Command,
        variables: &[(&str, &str)],
        expected: &[&str],
    ) -> String {
        client.env_clear().current_dir(self.folder());
        client.env("PATH", std::env::var_os("PATH").unwrap());
        client
            .env("HOME", self.folder())
            .env("KUBECONFIG", "config");
        client.envs(variables.iter().copied()).stdin(Stdio::null());
        let stdout = self.folder().join("stdout");
        let mut child = client
            .stdout(fs::File::create(&stdout).unwrap())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();

        // The agent would keep retrying, so stop at the warning it logs when its first attempt
        // finds no nodes.
        let mut stderr = String::new();
        for line in BufReader::new(child.stderr.take().unwrap()).lines() {
            stderr += &line.unwrap();
            if stderr.contains("cannot watch objects") {
                break;
            }
        }
        child.kill().unwrap();
        child.wait().unwrap();

        self.wait_until_idle();
        let mut requests = std::mem::take(&mut *self.requests.lock().unwrap());
        requests.sort();
        requests.dedup();
        let config = fs::read_to_string(self.folder().join("config")).unwrap_or_default();
        assert_eq!(requests, expected, "{client:?}\n{config}\n{stderr}");
        stderr + &fs::read_to_string(stdout).unwrap()
    }

    /// Runs kubectl and the plugin with `flags`, and checks their requests.
    #[track_caller]
    pub fn expect_from_kubectl_and_plugin(
        &self,
        flags: &str,
        variables: &[(&str, &str)],
        expected: &[&str],
    ) {
        let mut kubectl = Command::new("kubectl");
        kubectl.args(["get", "--raw", "/api"]);
        for mut client in [kubectl, plugin()] {
            client.args(flags.split_whitespace());
            self.run(client, variables, expected);
        }
    }

    /// Runs kubectl, the plugin and the agent, and checks their requests.
    #[track_caller]
    pub fn expect_from_all_clients(&self, variables: &[(&str, &str)], expected: &[&str]) {
        self.expect_from_kubectl_and_plugin("", variables, expected);
        self.expect_from_agent(variables, expected);
    }

    /// Runs only the plugin with `flags`, and checks its requests.
    #[track_caller]
    pub fn expect_from_plugin(&self, flags: &str, expected: &[&str]) {
        let mut plugin = plugin();
        plugin.args(flags.split_whitespace());
        self.run(plugin, NO_ENV, expected);
    }

    /// Runs the plugin and the agent, and checks their requests.
    #[track_caller]
    pub fn expect_from_plugin_and_agent(&self, variables: &[(&str, &str)], expected: &[&str]) {
        self.run(plugin(), variables, expected);
        self.expect_from_agent(variables, expected);
    }

    #[track_caller]
    pub fn expect_from_agent(&self, variables: &[(&str, &str)], expected: &[&str]) {
        self.run(self.agent(&["--kubeconfig=config"]), variables, expected);
    }

    /// Runs the plugin and the agent, and checks their requests. Each must print `message` once,
    /// and no secret. In these tests, secrets contain the word "invented".
    #[track_caller]
    pub fn expect_message(&self, variables: &[(&str, &str)], expected: &[&str], message: &str) {
        for client in [plugin(), self.agent(&["--kubeconfig=config"])] {
            let output = self.run(client, variables, expected);
            assert_eq!(output.matches(message).count(), 1, "{message}: {output}");
            assert!(!output.contains("invented"), "{output}");
        }
    }

    /// Builds an agent command that lists Nodes. Its Open vSwitch and OVN paths point to a
    /// nonexistent file.
    pub fn agent(&self, flags: &[&str]) -> Command {
        let mut agent = Command::new(neighsteer_tests::lab::binary().unwrap());
        agent.args(["doctor", "--nodes=kubernetes"]).args(flags);
        let missing_path = self.folder().join("nothing").display().to_string();
        for flag in ["ovs-db", "ovn-nb", "ovn-sb"] {
            agent.arg(format!("--{flag}=unix:{missing_path}"));
        }
        for flag in ["ovs-rundir", "state-dir", "bpffs"] {
            agent.arg(format!("--{flag}={missing_path}"));
        }
        agent
    }
}

impl Drop for MockNetwork {
    fn drop(&mut self) {
        self.is_shut_down.store(true, Ordering::SeqCst);
        for port in &self.ports {
            // Wake the listener so that it sees the shutdown flag.
            drop(TcpStream::connect(("127.0.0.1", *port)));
        }
    }
}

/// Builds the plugin's `status` command.
pub fn plugin() -> Command {
    let mut plugin = Command::new(binary());
    plugin.arg("status");
    plugin
}

fn read_bytes(stream: &mut impl Read, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Reads a string with a one-byte length prefix.
fn read_string(stream: &mut impl Read) -> io::Result<String> {
    let length = read_bytes(stream, 1)?[0].into();
    Ok(String::from_utf8_lossy(&read_bytes(stream, length)?).into_owned())
}

fn read_http_head(stream: &mut impl Read) -> io::Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.extend(read_bytes(stream, 1)?);
    }
    Ok(String::from_utf8_lossy(&head).into_owned())
}

fn relay(client: TcpStream, server: TcpStream) -> io::Result<()> {
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Write)
    };
    thread::scope(|scope| {
        scope.spawn(|| copy(&client, &server));
        copy(&server, &client)
    })
}
