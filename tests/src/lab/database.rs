//! A minimal blocking OVSDB client (RFC 7047) for populating databases and inspecting their rows.
//!
//! It deliberately shares no code with the agent's client, so that the agent's writes are verified
//! independently.

use std::cell::{Cell, RefCell};
use std::io::{BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde_json::de::IoRead;
use serde_json::{StreamDeserializer, Value, json};

use super::error::{LabError, Result};

/// How long to wait for a reply from the server.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

type Messages = StreamDeserializer<'static, IoRead<BufReader<UnixStream>>, Value>;

/// A connection to one database.
pub struct Database {
    name: &'static str,
    stream: UnixStream,
    messages: RefCell<Messages>,
    next_id: Cell<u64>,
}

impl Database {
    /// Connects to the server at `socket`. `name` is the schema name, e.g. `OVN_Southbound`.
    pub(crate) fn connect(socket: &Path, name: &'static str) -> Result<Self> {
        let path = &socket.display();
        let stream = UnixStream::connect(socket).map_err(LabError::io("connect to", path))?;
        stream
            .set_read_timeout(Some(REPLY_TIMEOUT))
            .map_err(LabError::io("set up", path))?;
        let reader = stream.try_clone().map_err(LabError::io("set up", path))?;
        let messages = StreamDeserializer::new(IoRead::new(BufReader::new(reader)));
        Ok(Self {
            name,
            stream,
            messages: RefCell::new(messages),
            next_id: Cell::new(1),
        })
    }

    /// Runs `operations` in a single transaction and returns their results.
    ///
    /// # Errors
    /// If the server rejects an operation. The whole transaction is then rolled back.
    pub fn transact(&self, operations: Vec<Value>) -> Result<Vec<Value>> {
        let mut parameters = vec![json!(self.name)];
        parameters.extend(operations);
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        self.write(&json!({"method": "transact", "params": parameters, "id": id}))?;

        // Answer the server's keepalives while waiting for the reply.
        let reply = loop {
            let message = self.read()?;
            if message["method"] == "echo" {
                self.write(
                    &json!({"id": message["id"], "result": message["params"], "error": null}),
                )?;
            } else if message["id"] == id {
                break message;
            }
        };

        let transaction_error = |error: &Value| LabError::Transaction {
            database: self.name,
            error: error.clone(),
        };
        if !reply["error"].is_null() {
            return Err(transaction_error(&reply["error"]));
        }
        let Value::Array(results) = &reply["result"] else {
            return Err(transaction_error(&reply));
        };
        // A constraint violation at commit time is reported as an extra trailing element (RFC 7047,
        // section 4.1.3).
        match results.iter().find(|result| result.get("error").is_some()) {
            Some(error) => Err(transaction_error(error)),
            None => Ok(results.clone()),
        }
    }

    /// Returns the rows of a table that meet all conditions (`[["column", "==", value], …]`).
    ///
    /// # Errors
    /// If the server rejects the operation.
    pub fn select(&self, table: &str, conditions: Value, columns: &[&str]) -> Result<Vec<Value>> {
        let operation =
            json!({"op": "select", "table": table, "where": conditions, "columns": columns});
        let results = self.transact(vec![operation])?;
        match results.first().map(|result| &result["rows"]) {
            Some(Value::Array(rows)) => Ok(rows.clone()),
            other => Err(LabError::Unexpected {
                what: "the result of a select operation",
                text: format!("{other:?}"),
            }),
        }
    }

    fn write(&self, message: &Value) -> Result<()> {
        (&self.stream)
            .write_all(message.to_string().as_bytes())
            .map_err(LabError::io("write to", self.name))
    }

    fn read(&self) -> Result<Value> {
        let read_error = |source: std::io::Error| LabError::Io {
            action: "read from",
            object: self.name.to_owned(),
            source,
        };
        match self.messages.borrow_mut().next() {
            Some(Ok(message)) => Ok(message),
            Some(Err(error)) => Err(read_error(error.into())),
            None => Err(read_error(std::io::ErrorKind::UnexpectedEof.into())),
        }
    }
}

impl std::fmt::Debug for Database {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Database")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Returns an OVSDB map of strings.
pub(crate) fn map<const N: usize>(pairs: [(&str, String); N]) -> Value {
    let pairs: Vec<_> = pairs
        .iter()
        .map(|(key, value)| json!([key, value]))
        .collect();
    json!(["map", pairs])
}

/// Returns an OVSDB set.
pub(crate) fn set(values: &[Value]) -> Value {
    json!(["set", values])
}

/// Returns a reference to a row inserted in the same transaction.
pub(crate) fn named(uuid_name: &str) -> Value {
    json!(["named-uuid", uuid_name])
}
