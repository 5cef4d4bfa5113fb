//! Reads the timeout of a gRPC call from its header `grpc-timeout`, and reserves a part of it for
//! the response.

use std::time::Duration;

use tonic::Request;
use tonic::codegen::http::HeaderMap;

/// Returns the timeout of a call. The format is gRPC's: at most eight digits and a unit. Returns
/// `None` for any other text.
pub(crate) fn of_call(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (unit_at, unit) = text.char_indices().next_back()?;
    let digits = text.get(..unit_at)?;
    if !(1..=8).contains(&digits.len()) || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let count: u64 = digits.parse().ok()?;
    match unit {
        'H' => Some(Duration::from_secs(count * 3600)),
        'M' => Some(Duration::from_secs(count * 60)),
        'S' => Some(Duration::from_secs(count)),
        'm' => Some(Duration::from_millis(count)),
        'u' => Some(Duration::from_micros(count)),
        'n' => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

/// Returns the time that the work of a request may take, if its call has a timeout.
pub(crate) fn of_request<M>(request: &Request<M>) -> Option<Duration> {
    of_call(request.metadata().as_ref()).map(less_response_time)
}

/// Returns the time that the work may take when the caller waits for `timeout`: a tenth less, at
/// most 50 ms less, so that the response arrives in time.
pub fn less_response_time(timeout: Duration) -> Duration {
    timeout - (timeout / 10).min(RESPONSE_TIME_MAX)
}

const RESPONSE_TIME_MAX: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_that_tonic_writes_are_read_back() {
        for time in [
            Duration::from_nanos(7),
            Duration::from_millis(1500),
            Duration::from_secs(86_400 * 9),
        ] {
            let mut request = Request::new(());
            request.set_timeout(time);
            assert_eq!(of_call(request.metadata().as_ref()), Some(time));
        }
    }

    #[test]
    fn malformed_timeouts_are_ignored() {
        for text in ["", "5", "S", "-1S", "+1S", "123456789S", "1X", "1.5S"] {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", text.parse().unwrap());
            assert_eq!(of_call(&headers), None, "{text:?}");
        }
    }

    #[test]
    fn a_tenth_or_50_ms_is_kept_for_the_response() {
        assert_eq!(
            less_response_time(Duration::from_millis(100)),
            Duration::from_millis(90)
        );
        assert_eq!(
            less_response_time(Duration::from_secs(60)),
            Duration::from_millis(59_950)
        );
        assert_eq!(less_response_time(Duration::ZERO), Duration::ZERO);
    }
}
