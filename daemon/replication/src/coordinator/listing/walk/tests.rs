//! The walk over a sorted map, against a model that groups all keys at once.

use std::{collections::BTreeMap, ops::Bound};

use proptest::prelude::*;

use super::*;

/// The keys that some replica lists.
type Keys = BTreeMap<String, State>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Agreed,
    /// A replica has missed the write.
    Written,
    /// A replica has missed the delete.
    Deleted,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Work {
    queries: usize,
    keys: usize,
    checks: usize,
}

/// A query returns at most `reach` keys, and the page's time is over after `steps`.
fn page(
    keys: &Keys,
    request: &ListRequest,
    reach: usize,
    steps: usize,
    work: &mut Work,
) -> Listing {
    let mut walk = Walk::new(request);
    for step in 0.. {
        match walk.step() {
            Step::Done => break,
            _ if step >= steps && walk.has_advanced() => break,
            Step::List { after, limit } => {
                let from = after.map_or(Bound::Unbounded, Bound::Excluded);
                let found = keys.range((from, Bound::Unbounded));
                let found: Vec<_> = found
                    .filter(|(key, _)| key.starts_with(&request.prefix))
                    .take(limit.min(reach))
                    .map(|(key, state)| (Key::new(key).expect("valid"), *state == State::Agreed))
                    .collect();
                work.queries += 1;
                work.keys += found.len();
                let more = found.len() == limit.min(reach);
                walk.listed(found, more);
            }
            Step::Check(disputed) => {
                work.checks += disputed.len();
                let present = disputed.iter().map(|k| keys[k.as_str()] != State::Deleted);
                walk.checked(&present.collect::<Vec<_>>());
            }
        }
    }
    walk.finish()
}

fn whole_page(keys: &Keys, request: &ListRequest) -> (Listing, Work) {
    let mut work = Work::default();
    let listing = page(keys, request, usize::MAX, usize::MAX, &mut work);
    (listing, work)
}

fn folders(sizes: &[usize], state: State) -> Keys {
    let sizes = sizes.iter().enumerate();
    let keys = sizes.flat_map(|(f, &size)| (0..size).map(move |n| format!("f{f:03}/{n:06}")));
    keys.map(|key| (key, state)).collect()
}

fn by_slash(counts: bool) -> ListRequest {
    ListRequest {
        delimiters: vec!["/".to_owned()],
        limit: 1000,
        counts,
        ..ListRequest::default()
    }
}

fn counts(listing: &Listing) -> Vec<(Option<u64>, bool)> {
    listing
        .folders
        .iter()
        .map(|f| (f.count, f.at_least))
        .collect()
}

#[test]
fn the_work_grows_with_the_folders_and_not_with_their_keys() {
    for state in [State::Agreed, State::Written] {
        let work = |count: usize, size: usize| {
            let (listing, work) = whole_page(&folders(&vec![size; count], state), &by_slash(false));
            assert_eq!((listing.folders.len(), listing.after), (count, None));
            work
        };
        assert_eq!(work(5, 100), work(5, 10_000));
        for count in [5, 50] {
            let work = work(count, 500);
            assert_eq!((work.queries, work.keys), (count + 1, count * BATCH_MIN));
            assert!(work.checks <= count * CHECKS_AT_ONCE, "{work:?}");
        }
    }
}

#[test]
fn small_folders_share_a_query() {
    let (listing, work) = whole_page(&folders(&[3; 900], State::Agreed), &by_slash(false));
    assert_eq!((listing.folders.len(), work.queries), (900, 5));
}

#[test]
fn a_count_stops_at_its_bound() {
    let keys = folders(&[9_999, 30_000, 1], State::Agreed);
    let (listing, work) = whole_page(&keys, &by_slash(true));
    let expected = [(Some(9_999), false), (Some(10_000), true), (Some(1), false)];
    assert_eq!(counts(&listing), expected);
    assert!(work.keys <= 21_000, "{work:?}");
}

#[test]
fn a_folder_that_outlasts_the_queries_is_counted_by_the_next_page() {
    let keys = folders(&[9_000; 8], State::Agreed);
    let (first, work) = whole_page(&keys, &by_slash(true));
    assert_eq!(
        (work.queries, work.keys),
        (QUERIES_MAX, QUERIES_MAX * BATCH_MAX)
    );
    assert_eq!(counts(&first), [(Some(9_000), false); 7]);
    let next = ListRequest {
        after: first.after,
        ..by_slash(true)
    };
    let (second, _) = whole_page(&keys, &next);
    assert_eq!(counts(&second), [(Some(9_000), false)]);
    assert_eq!(
        (second.folders[0].prefix.as_str(), &second.after),
        ("f007/", &None)
    );
}

#[test]
fn the_end_of_a_folder_lies_behind_its_greatest_key() {
    let greatest = format!("abc/{}", char::MAX.to_string().repeat(255));
    assert_eq!(greatest.len(), KEY_MAX_BYTES);
    let end = end_of_folder("abc/");
    assert!(greatest < end && end.as_str() < "abc0");
}

proptest! {
    #[test]
    fn the_pages_together_equal_the_model(
        keys in prop::collection::btree_map(
            "[ab:/0\u{10FFFF}]{1,5}",
            prop::sample::select(&[State::Agreed, State::Written, State::Deleted][..]),
            0..150,
        ),
        prefix in "[ab:/]{0,2}",
        delimiters in prop::collection::vec("[b:/]{1,2}", 0..3),
        (limit, counts) in (1..12usize, any::<bool>()),
        (reach, steps) in (1..40usize, prop_oneof![1..6usize, Just(usize::MAX)]),
    ) {
        let mut model: BTreeMap<String, Option<u64>> = BTreeMap::new();
        for (key, state) in &keys {
            if *state == State::Deleted || !key.starts_with(&prefix) {
                continue;
            }
            let ends = (prefix.len()..=key.len()).filter(|end| key.is_char_boundary(*end));
            let mut starts = ends.map(|end| &key[..end]);
            match starts.find(|s| delimiters.iter().any(|d| s[prefix.len()..].ends_with(d))) {
                Some(folder) => *model.entry(folder.to_owned()).or_default().get_or_insert(0) += 1,
                None => drop(model.insert(key.clone(), None)),
            }
        }

        let mut request = ListRequest { prefix, delimiters, limit, counts, ..ListRequest::default() };
        let mut names = Vec::new();
        loop {
            let listing = page(&keys, &request, reach, steps, &mut Work::default());
            prop_assert!(listing.keys.len() + listing.folders.len() <= limit);
            let mut on_page: Vec<String> = listing.keys.iter().map(ToString::to_string).collect();
            prop_assert!(on_page.iter().all(|key| model.get(key) == Some(&None)));
            for folder in &listing.folders {
                let count = model.get(&folder.prefix).copied().flatten();
                prop_assert!(count.is_some(), "{folder:?} is no folder");
                if folder.at_least {
                    prop_assert!(counts && folder.count <= count && listing.folders.len() == 1);
                } else {
                    prop_assert_eq!(folder.count, count.filter(|_| counts));
                }
                on_page.push(folder.prefix.clone());
            }
            on_page.sort();
            names.extend(on_page);
            if listing.after.is_none() {
                break;
            }
            prop_assert!(listing.after > request.after, "the cursor does not advance");
            request.after = listing.after;
        }
        prop_assert_eq!(names, model.into_keys().collect::<Vec<_>>());
    }
}
