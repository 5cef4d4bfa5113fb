//! A minimal HTTP client with one request per connection.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::network::dial;

/// A whole response.
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    /// Everything after the headers.
    pub body: String,
}

impl Answer {
    /// Returns the value of a header that must be there. `name` is in lower case.
    pub fn header(&self, name: &str) -> &str {
        let begin = format!("{name}: ");
        let mut lines = self.head.lines();
        let line = lines.find_map(|line| line.strip_prefix(&begin));
        line.unwrap_or_else(|| panic!("no {name} in {}", self.head))
    }
}

/// Sends a request and returns its response.
pub async fn send(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Answer {
    let answer = try_send(address, method, path, headers, body).await;
    answer.expect("a whole answer")
}

/// Returns `None` if the connection was refused, or closed before the whole response had arrived.
pub async fn try_send(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Option<Answer> {
    let headers: String = headers
        .iter()
        .map(|(name, value)| format!("{name}: {value}\r\n"))
        .collect();
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    );
    let mut stream = dial(address).await.ok()?;
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.ok()?;
    let answer = String::from_utf8(answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let answer = Answer {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        head: head.to_owned(),
        body: body.to_owned(),
    };
    let is_whole = !head.contains("content-length: ")
        || answer.header("content-length") == body.len().to_string();
    is_whole.then_some(answer)
}

/// Returns the status and the body of the response.
pub async fn get(address: &str, path: &str) -> (u16, String) {
    let answer = send(address, "GET", path, &[], "").await;
    (answer.status, answer.body)
}

/// Returns the value of a metric. `series` is its name with labels.
pub fn sample(page: &str, series: &str) -> f64 {
    let line = page
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("{series} is missing in:\n{page}"))
        .parse()
        .unwrap()
}
