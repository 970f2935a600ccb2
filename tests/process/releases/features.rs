//! Today's nodes accept every request of the latest release, and `Feature` names everything that they accept beyond it.

use std::{collections::BTreeSet, path::Path};

use ringmaster_shared::api::feature::{DOCUMENT_PATH, Feature, inputs};
use serde_json::Value;
use test_support::{binaries::binaries, cluster::Cluster, released::LATEST};

async fn inputs_of(ringd: &Path) -> BTreeSet<String> {
    let mut cluster = Cluster::empty();
    cluster.set_program(ringd);
    cluster.add(&[]).await;
    let document: Value = cluster.api(0).get(DOCUMENT_PATH).await.expect("served");
    inputs(&document)
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn every_difference_is_a_feature() {
    let released = inputs_of(&LATEST.programs().ringd).await;
    let today = inputs_of(&binaries().ringd).await;
    let dropped: Vec<_> = released.difference(&today).collect();
    assert!(dropped.is_empty(), "released, but refused: {dropped:#?}");
    for feature in Feature::ALL {
        assert!(today.contains(feature.input), "{feature:?} does not exist");
    }
    // a feature that the release has does not cover a later addition to it
    let lacked = Feature::ALL.iter().filter(|f| !released.contains(f.input));
    let unnamed: Vec<_> = today
        .difference(&released)
        .filter(|input| !lacked.clone().any(|feature| feature.includes(input)))
        .collect();
    assert!(
        unnamed.is_empty(),
        "add a feature to shared/src/api/feature.rs for each of {unnamed:#?}"
    );
}
