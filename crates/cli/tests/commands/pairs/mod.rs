//! Each kind of data against each thing that can happen to it, at each door.
//!
//! A *cell* is one kind of [`data`], one of the [`events`], and one of the [`doors`]. [`refusals`]
//! says which cells are refused, and why; all others must work. A [`trial`] checks that on three
//! nodes, and [`page`] writes it down for the manual.
//!
//! [`coverage`] fails for a type, operation or setting that has no cells. Once it has a variant
//! here, the compiler asks for its scenario, its calls and its refusals.

/// Declares an enum whose `ALL` cannot lack a variant. Each variant has a title, and the page of
/// the manual that explains it.
macro_rules! axis {
    ($(#[$doc:meta])* enum $name:ident {
        $($(#[$meaning:meta])+ $variant:ident = $title:literal in $page:literal,)+
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum $name {
            $($(#[$meaning])+ $variant,)+
        }

        impl $name {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant),+];

            pub(crate) fn link(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!("[", $title, "](", $page, ")"),)+
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str(match self {
                    $(Self::$variant => $title,)+
                })
            }
        }
    };
}

mod coverage;
mod data;
mod doors;
mod events;
mod page;
mod refusals;
mod trial;

use futures_util::future::join_all;

use self::data::Data;
use self::doors::{Door, Entrance, Site};
use self::events::Event;
use self::trial::Trial;

async fn check_all_pairs(entrances: &[Entrance]) {
    let site = Site::start().await;

    // Each kind of data has a keyspace, in which it meets one event after the other.
    let columns = Data::ALL.iter().map(async |&data| {
        let mut wrong = Vec::new();
        for &event in Event::ALL {
            let trial = Trial::begin(&site, data, event, entrances).await;
            Box::pin(event.happen(&trial)).await;
            wrong.extend(trial.wrong_cells());
        }
        wrong
    });

    let wrong = join_all(columns).await.concat();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_pair_works_or_is_refused_with_its_reason() {
    let doors = Door::ALL.iter().filter(|door| !door.needs_driver());
    check_all_pairs(&Vec::from_iter(doors.flat_map(|door| door.entrances()))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
async fn each_pair_is_the_same_in_python_and_typescript() {
    let doors = Door::ALL.iter().filter(|door| door.needs_driver());
    check_all_pairs(&Vec::from_iter(doors.flat_map(|door| door.entrances()))).await;
}
