use super::*;

#[test]
fn waits_double_up_to_the_maximum() {
    let backoff = Backoff {
        min: Duration::from_millis(100),
        max: Duration::from_millis(1_000),
    };
    let waits: Vec<u128> = (1..=6).map(|n| backoff.after(n).as_millis()).collect();
    assert_eq!(waits, [100, 200, 400, 800, 1_000, 1_000]);
    assert_eq!(backoff.after(u32::MAX).as_millis(), 1_000);

    let jittered = [0, 512, 1_024, u64::MAX].map(|random| backoff.jittered(9, random).as_millis());
    assert_eq!(jittered, [0, 500, 0, 999]);
}
