//! In a cluster that is being upgraded, the reports of each node include the members of the other version.

use ringmaster_shared::api::{contents::SizesResponse, figures::FiguresResponse, top::TopResponse};
use test_support::{
    cluster::Cluster,
    released::LATEST,
    wait::{GENEROUS, eventually, holds, same},
};

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn no_member_is_missing() {
    let mut cluster = Cluster::empty();
    cluster.set_alternate_program(&LATEST.programs().ringd);
    cluster.form(2).await;
    cluster.seed_keys(25).await;
    for api in cluster.apis() {
        eventually("the reports are complete", GENEROUS, async || {
            let figures: FiguresResponse = api.get("/api/v1/figures").await?;
            same("members", &figures.members.len(), &2)?;
            same("keys", &figures.keys, &Some(25))?;
            let sizes: SizesResponse = api.get("/api/v1/sizes").await?;
            same("keys with a size", &sizes.total.keys, &25)?;
            let top: TopResponse = api.get("/api/v1/top").await?;
            holds(top.missing.is_empty(), format!("{:?}", top.missing))
        })
        .await;
    }
}
