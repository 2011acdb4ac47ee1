//! The tutorial, on servers in network namespaces.

mod page;

use weft_tests::Lab;

#[test]
#[ignore = "soak: takes over half a minute"]
fn each_command_prints_what_the_page_shows() {
    let lab = Lab::new("tutorial", 3);
    let laptop = lab.servers();
    laptop.runs_only_a_client();
    let ca = laptop.prepare_shop(&lab, &["10.99.0.1", "10.99.0.2", "10.99.0.3"]);
    page::follow_all(&laptop, &ca);
}
