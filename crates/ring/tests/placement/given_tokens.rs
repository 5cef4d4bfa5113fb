//! A ring of given tokens agrees with ketama.

use crc::{CRC_32_ISO_HDLC, Crc};
use dynamokv_ring::{Balance, Error, Member, NodeId, Placement, Token, TokenRing, diff_ranges};
use proptest::prelude::*;

const CRC32: Crc<u32> = Crc::<u32>::new(&CRC_32_ISO_HDLC);

/// Returns the id of the server at a position. Ids descend, so their order cannot decide a tie.
fn id(position: usize) -> NodeId {
    NodeId(100 - position as u64)
}

fn ring(replicas: usize, servers: &[Vec<u32>]) -> Result<TokenRing, Error> {
    let members = servers.iter().enumerate().map(|(position, points)| {
        let tokens = points.iter().copied().map(Token::from_u32);
        (Member::new(id(position)), tokens)
    });
    TokenRing::from_tokens(replicas, members)
}

/// Returns the servers in the order in which ketama tries them: that of their points, from the
/// first that is not less than the hash. Of equal points, only the first counts.
fn ketama(servers: &[Vec<u32>], hash: u32) -> Vec<NodeId> {
    let mut points = servers.concat();
    points.sort_unstable_by_key(|point| (*point < hash, *point));

    let mut order = Vec::new();
    for point in points {
        let server = id(servers.iter().position(|own| own.contains(&point)).unwrap());
        if !order.contains(&server) {
            order.push(server);
        }
    }
    order
}

/// Points that often collide or are neighbours, also at both ends of the ring.
fn servers() -> impl Strategy<Value = Vec<Vec<u32>>> {
    let point = prop_oneof![0..6_u32, u32::MAX - 5.., any::<u32>()];
    prop::collection::vec(prop::collection::vec(point, 1..8), 0..6)
}

fn hashes_around(servers: &[Vec<u32>]) -> impl Iterator<Item = u32> {
    let points = servers.concat().into_iter().chain([0]);
    points.flat_map(|point| [point.wrapping_sub(1), point, point.wrapping_add(1)])
}

proptest! {
    #[test]
    fn owners_and_ranking_are_those_of_ketama(servers in servers(), replicas in 1usize..=4) {
        let ring = match ring(replicas, &servers) {
            Ok(ring) => ring,
            Err(Error::NoTokens { id }) => {
                prop_assert!(!ketama(&servers, 0).contains(&id));
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };

        for hash in hashes_around(&servers) {
            let order = ketama(&servers, hash);
            let token = Token::from_u32(hash);
            prop_assert_eq!(ring.owners(token), &order[..replicas.min(servers.len())]);
            prop_assert_eq!(ring.ranking(token), order);
        }
    }

    #[test]
    fn moved_ranges_are_exact_in_32_bits(servers in servers()) {
        let fewer = &servers[..servers.len().saturating_sub(1)];
        let (Ok(current), Ok(next)) = (ring(1, fewer), ring(1, &servers)) else {
            return Ok(());
        };

        let moves = diff_ranges(&current, &next);
        for hash in hashes_around(&servers) {
            let mut ranges = moves.iter().map(|step| step.range);
            let is_listed =
                ranges.any(|range| (range.first.to_u32()..=range.last.to_u32()).contains(&hash));
            let has_moved = ketama(fewer, hash).first() != ketama(&servers, hash).first();
            prop_assert_eq!(is_listed, has_moved, "hash {}", hash);
        }
    }
}

/// Returns the points that nginx gives to the server `127.0.0.1:port`.
fn nginx_points(port: u16, weight: usize) -> Vec<u32> {
    let server = format!("127.0.0.1\0{port}");
    let mut point = 0_u32;
    let next = |_| {
        point = CRC32.checksum(&[server.as_bytes(), &point.to_le_bytes()].concat());
        point
    };
    (0..160 * weight).map(next).collect()
}

#[test]
fn requests_go_where_nginx_sends_them() {
    // The positions of the servers to which nginx 1.22.1 sent `/page/0` to `/page/239`, with
    // `hash $request_uri consistent`.
    let recorded = "\
        02112020211220222112220221112121222122222101222212112002122012221220112222211221\
        11212211020212112210211202122211102122211222102122111021222021212212001021022112\
        01210121212222212221120210111212222210101022211102021012111122102202012212212111";
    let servers = [
        nginx_points(28081, 1),
        nginx_points(28082, 2),
        nginx_points(28083, 3),
    ];
    let ring = ring(1, &servers).unwrap();

    for (page, digit) in recorded.bytes().enumerate() {
        let hash = CRC32.checksum(format!("/page/{page}").as_bytes());
        let server = id(usize::from(digit - b'0'));
        assert_eq!(ring.owners(Token::from_u32(hash)), [server], "page {page}");
    }
}

#[test]
fn hashes_of_32_bits_cover_the_whole_ring() {
    let ring = ring(1, &[vec![u32::MAX / 2], vec![u32::MAX]]).unwrap();
    assert_eq!(ring.partitions(), 2);
    assert!(Balance::of(&ring).peak() < 1.001);
}

#[test]
fn the_fingerprint_depends_on_the_tokens_and_their_members_only() {
    let fingerprint = |servers: &[Vec<u32>]| ring(1, servers).unwrap().fingerprint();
    let original = fingerprint(&[vec![1, 2], vec![3]]);

    assert_eq!(original, 2_352_803_572_355_651_043);
    assert_eq!(original, fingerprint(&[vec![2, 1, 1], vec![3, 2]]));
    assert_ne!(original, fingerprint(&[vec![1, 2], vec![4]]));
    assert_ne!(original, fingerprint(&[vec![1], vec![2, 3]]));
}

#[test]
fn invalid_input_is_refused() {
    let no_tokens = Err(Error::NoTokens { id: id(1) });
    assert_eq!(ring(1, &[vec![1], vec![]]), no_tokens);
    assert_eq!(ring(1, &[vec![1], vec![1]]), no_tokens);
    assert_eq!(ring(0, &[vec![1]]), Err(Error::Replicas { given: 0 }));

    let twice = [1, 2].map(|token| (Member::new(id(0)), [Token(token)]));
    let duplicate = Err(Error::DuplicateMember { id: id(0) });
    assert_eq!(TokenRing::from_tokens(1, twice), duplicate);

    let endless = [(Member::new(id(0)), std::iter::repeat(Token(1)))];
    let too_many = Err(Error::TooManyTokens { id: id(0) });
    assert_eq!(TokenRing::from_tokens(1, endless), too_many);
}
