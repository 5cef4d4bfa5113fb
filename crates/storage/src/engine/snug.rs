//! Operations on vectors that keep the capacity close to the length. The B+ tree in `cow` uses
//! them, since it keeps all keys in memory, and a `Vec` can leave half of its capacity unused.

/// Returns what an allocation takes: allocators have four sizes for each power of two.
pub(super) fn allocated(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16))
}

pub(super) fn heap_bytes<T>(items: &Vec<T>) -> usize {
    allocated(items.capacity() * size_of::<T>())
}

/// Makes the capacity enough for `count` items and not much more. `Vec` itself doubles it.
pub(super) fn fit<T>(items: &mut Vec<T>, count: usize) {
    let item_bytes = size_of::<T>().max(1);
    let snug = allocated(count * item_bytes) / item_bytes;
    // A third of slack is allowed, so that inserts and removals in turn do not move the items each
    // time.
    if !(count..=snug + snug / 3).contains(&items.capacity()) {
        // Not `shrink_to`: allocators keep a block that is still half used.
        let mut moved = Vec::with_capacity(snug);
        moved.append(items);
        *items = moved;
    }
}

pub(super) fn trim<T>(items: &mut Vec<T>) {
    fit(items, items.len());
}

pub(super) fn insert<T>(items: &mut Vec<T>, at: usize, item: T) {
    fit(items, items.len() + 1);
    items.insert(at, item);
}

pub(super) fn remove<T>(items: &mut Vec<T>, at: usize) -> T {
    let item = items.remove(at);
    trim(items);
    item
}

pub(super) fn split_off<T>(items: &mut Vec<T>, at: usize) -> Vec<T> {
    let upper = items.split_off(at);
    trim(items);
    upper
}

pub(super) fn append<T>(items: &mut Vec<T>, more: Vec<T>) {
    fit(items, items.len() + more.len());
    items.extend(more);
}
