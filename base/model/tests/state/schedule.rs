//! The times of schedules.

use weft_model::{Time, spec::Schedule};

/// Checks parts of the local times that follow `start`.
#[track_caller]
fn check(cron: &str, zone: &str, start: &str, expected: &str) {
    let schedule = Schedule::new(cron, zone);
    schedule.check().unwrap();
    let mut time = Time(start.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64);
    for part in expected.split(", ") {
        time = schedule.next(time).unwrap();
        assert!(schedule.local(time).contains(part), "{cron}: {} for {part}", schedule.local(time));
    }
}

#[test]
fn fields_mean_what_they_do_in_a_crontab() {
    for (cron, expected) in [
        ("* * * * *", "01-01 00:01 UTC, 01-01 00:02"),
        (" 05\t3 * * ?\r\n", "01-01 03:05, 01-02 03:05"),
        ("10-30/20,59 1/12 * * *", "01:10, 01:30, 01:59, 13:10"),
        ("@Weekly", "01-03 00:00, 01-10"),
        ("0 0 * * 7", "01-03, 01-10"),
        ("0 0 * * SAT-sun", "01-02, 01-03, 01-09"),
        ("0 0 * * mon/2", "01-04, 01-06, 01-08, 01-11"),
        ("0 0 31 * *", "01-31, 03-31, 05-31"),
        ("0 0 29 February *", "2028-02-29, 2032-02-29"),
        ("0 0 13 * fri", "01-08, 01-13, 01-15"),
        ("0 0 */2 * fri", "01-15, 01-29, 02-05"),
    ] {
        check(cron, "", "2027-01-01T00:00Z", expected);
    }
}

#[test]
fn a_time_that_the_clock_skips_or_repeats_comes_once() {
    let (berlin, spring, autumn) = ("europe/berlin", "2027-03-28T00:00Z", "2027-10-30T23:59Z");
    check("0,30 2,3 * * *", berlin, spring, "03-28 03:00 CEST, 03-28 03:30, 03-29 02:00");
    check("30 2 * * *", berlin, spring, "03-28 03:00 CEST, 03-29 02:30");
    check("0 2 * * *", berlin, autumn, "10-31 02:00 CEST, 11-01 02:00 CET");
    check("30 2 * * *", berlin, "2027-10-31T01:10Z", "11-01 02:30");
    check("0 2 * * *", "America/New_York", "2019-03-10T06:00Z", "03-10 03:00 EDT, 03-11 02:00");
    check("15 2 * * *", "Australia/Lord_Howe", "2027-10-02T00:00Z", "10-03 02:30, 10-04 02:15");
    check("@daily", "America/Sao_Paulo", "2018-11-03T12:00Z", "11-04 01:00, 11-05 00:00");
}

#[test]
fn a_job_of_every_hour_does_not_pause_when_the_clock_goes_back() {
    let expected = "02:00 CEST, 02:30 CEST, 02:00 CET, 02:30 CET, 03:00 CET";
    check("*/30 * * * *", "Europe/Berlin", "2027-10-30T23:59Z", expected);
}

#[test]
fn mistakes_are_named() {
    for (cron, zone, why) in [
        ("", "", "5 fields, not 0"),
        ("0 0 3 * * *", "", "5 fields, not 6"),
        ("60 * * * *", "", "minute must be from 0 to 59"),
        ("1,,2 * * * *", "", "minute must be"),
        ("*/0 * * * *", "", "step"),
        ("*/90 * * * *", "", "step"),
        ("0 22-2 * * *", "", "22-23,0-2"),
        ("0 0 30 2 *", "", "no year"),
        ("@reboot", "", "@hourly"),
        ("@daily", "../Berlin", "no such time zone"),
    ] {
        let error = Schedule::new(cron, zone).check().unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}
