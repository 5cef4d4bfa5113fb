//! The application: a cart is a set of items, one in each line, and siblings merge to their union.

use std::collections::BTreeSet;

use dynamokv_coordinator::Bytes;

pub(crate) type Cart = BTreeSet<String>;

pub(crate) fn merge(siblings: &[Bytes]) -> Cart {
    let mut cart = Cart::new();
    for sibling in siblings {
        cart.extend(String::from_utf8_lossy(sibling).lines().map(String::from));
    }
    cart
}

/// Returns the merged cart with one more item. Adding it twice does no harm, so a write whose
/// outcome is unknown can be repeated.
pub(crate) fn with_item(siblings: &[Bytes], item: &str) -> Bytes {
    let mut cart = merge(siblings);
    cart.insert(item.to_owned());
    Vec::from_iter(cart).join("\n").into()
}
