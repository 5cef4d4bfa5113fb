//! Deadlines of calls (`grpc-timeout`).

use std::time::Duration;

use dynamokv_coordinator::Error;
use tonic::Request;
use tonic::codegen::http::HeaderMap;

use crate::pb;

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
pub(crate) fn less_response_time(timeout: Duration) -> Duration {
    timeout - (timeout / 10).min(RESPONSE_TIME_MAX)
}

/// Returns the shorter of two timeouts in milliseconds: that of the request and that of its call. A
/// timeout of 0 stays, and is refused later.
pub(crate) fn shorter_ms(asked_ms: Option<u32>, carried: Option<Duration>) -> Option<u32> {
    let carried_ms = carried.map(|carried| u32::try_from(carried.as_millis()).unwrap_or(u32::MAX));
    match (asked_ms, carried_ms) {
        (Some(asked), Some(carried)) => Some(asked.min(carried)),
        (asked, carried) => asked.or(carried),
    }
}

/// Returns what is left of the timeout of an operation that was queued for `waited`.
///
/// # Errors
/// `NotApplied` if the timeout has passed: the caller has stopped waiting, so the operation must
/// not start.
pub fn time_left(timeout_ms: Option<u32>, waited: Duration) -> Result<Option<u32>, pb::Failure> {
    let waited_ms = u32::try_from(waited.as_millis()).unwrap_or(u32::MAX);
    match timeout_ms {
        Some(timeout_ms) if waited_ms > 0 && waited_ms >= timeout_ms => {
            Err(dynamokv_proto::failure_of(&Error::TooLate))
        }
        timeout_ms => Ok(timeout_ms.map(|timeout_ms| timeout_ms - waited_ms)),
    }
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
    fn the_shorter_timeout_counts() {
        let second = Some(Duration::from_secs(1));
        assert_eq!(shorter_ms(None, None), None);
        assert_eq!(shorter_ms(Some(5), second), Some(5));
        assert_eq!(shorter_ms(Some(5_000), second), Some(1_000));
        assert_eq!(shorter_ms(None, Some(Duration::MAX)), Some(u32::MAX));
    }

    #[test]
    fn an_operation_does_not_start_after_its_timeout() {
        let left = |timeout_ms, waited_ms| {
            let left = time_left(timeout_ms, Duration::from_millis(waited_ms));
            left.map_err(|failure| failure.kind())
        };
        assert_eq!(left(Some(0), 0), Ok(Some(0)), "0 is refused later");
        assert_eq!(left(Some(1_000), 999), Ok(Some(1)));
        for waited_ms in [1_000, 1 << 40] {
            assert_eq!(left(Some(1_000), waited_ms), Err(pb::ErrorKind::NotApplied));
            assert_eq!(left(None, waited_ms), Ok(None), "no timeout");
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
