//! Selects the proxy for a server, following the rules of Go's `http.ProxyFromEnvironment`.

use std::net::IpAddr;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderValue, Uri};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;

use crate::error::Error;

/// An HTTP or SOCKS5 proxy. Does not implement `Debug`, to avoid leaking the password.
pub(crate) struct Proxy {
    /// The proxy URL, with an explicit port and without credentials.
    pub(crate) url: Uri,
    pub(crate) login: Option<Login>,
}

/// The credentials from a proxy URL, percent-decoded.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) password: String,
}

impl Proxy {
    pub(crate) fn new(url: &Uri) -> Result<Self, Error> {
        let unsupported = || Error::Setting("the proxy's protocol is not supported");
        let (scheme, default_port) = match url.scheme_str() {
            Some("http") => ("http", 80),
            Some("https") => ("https", 443),
            Some("socks5" | "socks5h") => ("socks5", 1080),
            _ => return Err(unsupported()),
        };
        let authority = url.authority().ok_or_else(unsupported)?;
        let host = authority.host();
        let port = authority.port_u16().unwrap_or(default_port);
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let login = authority.as_str().rsplit_once('@').map(|(login, _)| {
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            Login {
                user: decode(user),
                password: decode(password),
            }
        });
        let url = format!("{scheme}://{host}:{port}")
            .parse()
            .map_err(|_| unsupported())?;
        Ok(Self { url, login })
    }

    /// Selects a proxy for `server` based on `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, or their
    /// lower-case forms. Returns `None` for a direct connection. Loopback servers are never
    /// proxied.
    pub(crate) fn from_environment(
        server: &Uri,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, Error> {
        let variable_in_either_case = |name: &str| {
            let values = [variable(name), variable(&name.to_ascii_lowercase())];
            values.into_iter().flatten().find(|value| !value.is_empty())
        };
        let (proxy_variable, default_port) = match server.scheme_str() {
            Some("https") => ("HTTPS_PROXY", 443),
            _ => ("HTTP_PROXY", 80),
        };
        let host = host(server).to_ascii_lowercase();
        let port = server.port_u16().unwrap_or(default_port);
        let exceptions = variable_in_either_case("NO_PROXY")
            .unwrap_or_default()
            .to_ascii_lowercase();
        let mut exceptions = exceptions.split(',').map(str::trim);
        let is_local = host == "localhost" || parse_ip(&host).is_some_and(|ip| ip.is_loopback());
        if is_local || exceptions.any(|entry| no_proxy_entry_matches(entry, &host, port)) {
            return Ok(None);
        }

        let Some(mut url) = variable_in_either_case(proxy_variable) else {
            return Ok(None);
        };
        if !url.contains("://") {
            url.insert_str(0, "http://");
        }
        // Like Go, ignore values that are not valid URLs.
        let Ok(url) = url.parse::<Uri>() else {
            return Ok(None);
        };
        Self::new(&url).map(Some).map_err(|_| {
            Error::Setting(
                "the proxy's protocol in HTTPS_PROXY or HTTP_PROXY is not supported: to connect \
                 directly, add the API server to NO_PROXY",
            )
        })
    }

    pub(crate) fn is_socks(&self) -> bool {
        self.url.scheme_str() == Some("socks5")
    }

    /// Returns `true` if requests for `server` are sent straight to the proxy instead of being
    /// tunnelled.
    pub(crate) fn forwards_without_tunnel(&self, server: &Uri) -> bool {
        !self.is_socks() && server.scheme_str() != Some("https")
    }

    /// The value of `Proxy-Authorization`.
    pub(crate) fn authorization(&self) -> Option<HeaderValue> {
        let Login { user, password } = self.login.as_ref()?;
        let login = STANDARD.encode(format!("{user}:{password}"));
        let mut value = HeaderValue::try_from(format!("Basic {login}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

/// Returns the host part of a URL, stripping the brackets from an IPv6 literal.
pub(crate) fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn parse_ip(text: &str) -> Option<IpAddr> {
    text.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

/// Returns `true` if a `NO_PROXY` entry matches the server. Malformed entries never match.
fn no_proxy_entry_matches(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return parse_ip(host).is_some_and(|ip| network.contains(&ip));
    }

    // Split `[IPv6]:port` or `host:port`. A bare IPv6 address has several colons and no port.
    let name_and_port = match entry.strip_prefix('[') {
        Some(rest) => rest.split_once("]:"),
        None => entry
            .split_once(':')
            .filter(|(_, port)| !port.contains(':')),
    };
    let (name, entry_port) = name_and_port.unwrap_or((entry, ""));
    if name.is_empty() {
        return false;
    }
    let port_matches = entry_port.is_empty() || entry_port == port.to_string();
    if !port_matches {
        return false;
    }

    if parse_ip(name).is_some() || parse_ip(host).is_some() {
        return parse_ip(name) == parse_ip(host);
    }
    // A leading `*.` or `.` matches only subdomains.
    match name.strip_prefix("*.").or(name.strip_prefix('.')) {
        Some(domain) => host.ends_with(&format!(".{domain}")),
        None => host == name || host.ends_with(&format!(".{name}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select_proxy(server: &str, variables: &[(&str, &str)]) -> Option<String> {
        let variable = |name: &str| {
            variables
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| (*value).to_owned())
        };
        let proxy = Proxy::from_environment(&server.parse().unwrap(), variable).unwrap();
        proxy.map(|proxy| proxy.url.to_string())
    }

    #[test]
    fn no_proxy_matches_hosts_domains_and_subnets() {
        for (server, exceptions, is_direct) in [
            ("api.example", "", false),
            ("api.example", ",,", false),
            ("api.example", "proxy.example", false),
            ("api.example", "*", true),
            ("API.example", "a/b/c, [, Api.Example ,", true),
            ("api.example", "example", true),
            ("api.example", "ample", false),
            ("api.example", ".example", true),
            ("api.example", "*.example", true),
            ("api.example", ".api.example", false),
            ("api.example", "example:443", true),
            ("api.example:6443", "example:443", false),
            ("192.0.2.7", "192.0.2.7", true),
            ("192.0.2.7", "192.0.2.0/24", true),
            ("192.0.2.7", "192.0.3.0/24,2.7,::/0", false),
            ("[2001:db8::7]", "2001:db8:0::7", true),
            ("[2001:db8::7]", "2001:db8::/32", true),
            ("[2001:db8::7]:6443", "[2001:db8::7]:6443", true),
            ("[2001:db8::7]:6443", "[2001:db8::7]:443", false),
            ("localhost", "", true),
            ("127.0.0.9", "", true),
            ("[::1]", "", true),
        ] {
            let variables = [("HTTPS_PROXY", "proxy.example"), ("no_proxy", exceptions)];
            let proxy = select_proxy(&format!("https://{server}"), &variables);
            assert_eq!(proxy.is_none(), is_direct, "{server}, {exceptions}");
        }
    }

    #[test]
    fn server_scheme_selects_proxy_variable() {
        let variables = [
            ("HTTPS_PROXY", ""),
            ("https_proxy", "socks5://user:password@a.example"),
            ("HTTP_PROXY", "b.example:3128"),
            ("http_proxy", "c.example"),
        ];
        let proxy_for = |server| select_proxy(server, &variables).unwrap();
        assert_eq!(proxy_for("https://api.example"), "socks5://a.example:1080/");
        assert_eq!(proxy_for("http://api.example"), "http://b.example:3128/");
        let http_only = &variables[2..];
        assert_eq!(select_proxy("https://api.example", http_only), None);
    }
}
