//! The common part of pcap-filter(7). libpcap cannot be part of a static program without C tools.

use std::{iter::Peekable, net::IpAddr, ops::RangeInclusive, str::SplitWhitespace};

use ipnet::IpNet;

/// It also bounds the depth of the tree.
const WORDS_MAX: usize = 256;
const IP: u16 = 0x0800;
const ARP: u16 = 0x0806;
const IP6: u16 = 0x86dd;

/// Which of source and destination are compared.
type Ends = [bool; 2];

#[derive(Debug)]
pub(crate) enum Filter {
    All,
    EtherType(u16),
    Protocol(u8),
    Net(Ends, IpNet),
    Ports(Ends, RangeInclusive<u16>),
    Not(Box<Filter>),
    And(Box<[Filter; 2]>),
    Or(Box<[Filter; 2]>),
}

#[derive(Default)]
struct Headers {
    ether_type: u16,
    addresses: Option<[IpAddr; 2]>,
    protocol: Option<u8>,
    ports: Option<[u16; 2]>,
}

struct Parser<'a> {
    words: Peekable<SplitWhitespace<'a>>,
    /// Protocol, direction and type of the last primitive. `port 80 or 443` repeats them.
    last: (&'a str, Ends, &'a str),
}

impl Filter {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let signs = [("(", " ( "), (")", " ) "), ("!", " not "), ("&&", " and "), ("||", " or ")];
        let text = signs
            .iter()
            .fold(text.to_ascii_lowercase(), |text, (sign, word)| text.replace(sign, word));
        match text.split_whitespace().count() {
            0 => Ok(Self::All),
            1..=WORDS_MAX => {
                Parser { words: text.split_whitespace().peekable(), last: ("", [true; 2], "") }
                    .until(None)
            }
            _ => Err(format!("it has more than {WORDS_MAX} words")),
        }
    }

    pub(super) fn matches(&self, frame: &[u8]) -> bool {
        let mut headers = Headers::default();
        headers.read(frame);
        self.holds(&headers)
    }

    fn holds(&self, of: &Headers) -> bool {
        match self {
            Self::All => true,
            Self::EtherType(wanted) => of.ether_type == *wanted,
            Self::Protocol(wanted) => of.protocol == Some(*wanted),
            Self::Net(ends, net) => of
                .addresses
                .iter()
                .flatten()
                .zip(ends)
                .any(|(it, counts)| *counts && net.contains(it)),
            Self::Ports(ends, range) => of
                .ports
                .iter()
                .flatten()
                .zip(ends)
                .any(|(it, counts)| *counts && range.contains(it)),
            Self::Not(inner) => !inner.holds(of),
            Self::And(both) => both.iter().all(|it| it.holds(of)),
            Self::Or(both) => both.iter().any(|it| it.holds(of)),
        }
    }
}

fn protocol(word: &str) -> Option<Filter> {
    let of_ethernet =
        [("ip", IP), ("arp", ARP), ("ip6", IP6)].map(|(name, it)| (name, Filter::EtherType(it)));
    let of_ip = [("icmp", 1), ("tcp", 6), ("udp", 17), ("icmp6", 58), ("sctp", 132)]
        .map(|(name, it)| (name, Filter::Protocol(it)));
    of_ethernet.into_iter().chain(of_ip).find_map(|(name, filter)| (name == word).then_some(filter))
}

impl Parser<'_> {
    /// `and` and `or` have the same precedence, as in libpcap.
    fn until(&mut self, end: Option<&str>) -> Result<Filter, String> {
        let mut left = self.primitive()?;
        loop {
            left = match self.words.next() {
                Some("and") => Filter::And([left, self.primitive()?].into()),
                Some("or") => Filter::Or([left, self.primitive()?].into()),
                word if word == end => return Ok(left),
                Some(word) => return Err(format!("unexpected {word:.40}")),
                None => return Err("a parenthesis is not closed".to_owned()),
            };
        }
    }

    fn primitive(&mut self) -> Result<Filter, String> {
        match self.words.next_if(|it| ["not", "("].contains(it)) {
            Some("not") => return Ok(Filter::Not(self.primitive()?.into())),
            Some(_) => return self.until(Some(")")),
            None => {}
        }
        let name = self.words.next_if(|it| protocol(it).is_some()).unwrap_or_default();
        let direction = self.words.next_if(|it| ["src", "dst"].contains(it));
        let kind = self.words.next_if(|it| ["host", "net", "port", "portrange"].contains(it));
        if direction.or(kind).is_some() {
            self.last = (
                name,
                [direction != Some("dst"), direction != Some("src")],
                kind.unwrap_or("host"),
            );
        } else if let Some(alone) = protocol(name) {
            return Ok(alone);
        }
        let ((name, ends, kind), value) =
            (self.last, self.words.next().ok_or("it ends too early")?);
        let (first, last) = value.split_once('-').unwrap_or((value, value));
        let test = match kind {
            "" => return Err(format!("{value:.40} is not supported")),
            "host" | "net" => value
                .parse()
                .ok()
                .or(value.parse::<IpAddr>().ok().map(IpNet::from))
                .map(|it| Filter::Net(ends, it)),
            _ => first
                .parse()
                .ok()
                .zip(last.parse().ok())
                .map(|(first, last)| Filter::Ports(ends, first..=last)),
        };
        let test = test.ok_or_else(|| format!("{value:.40} is no numeric {kind}"))?;
        Ok(Filter::And([protocol(name).unwrap_or(Filter::All), test].into()))
    }
}

fn bytes<const N: usize>(packet: &[u8], at: usize) -> Option<[u8; N]> {
    packet.get(at..)?.first_chunk().copied()
}

impl Headers {
    /// Reads as far as the frame has them.
    fn read(&mut self, frame: &[u8]) -> Option<()> {
        self.ether_type = u16::from_be_bytes(bytes(frame, 12)?);
        let packet = &frame[14..];
        let number = |at| bytes(packet, at).map(u16::from_be_bytes);
        self.addresses = Some(match self.ether_type {
            IP => [bytes::<4>(packet, 12)?, bytes(packet, 16)?].map(IpAddr::from),
            ARP => [bytes::<4>(packet, 14)?, bytes(packet, 24)?].map(IpAddr::from),
            IP6 => [bytes::<16>(packet, 8)?, bytes(packet, 24)?].map(IpAddr::from),
            _ => return None,
        });
        let (protocol, start) = match self.ether_type {
            // Only the first fragment has the ports.
            IP => (packet[9], (number(6)? & 0x1fff == 0).then(|| usize::from(packet[0] & 0xf) * 4)),
            IP6 => (packet[6], Some(40)),
            _ => return None,
        };
        self.protocol = Some(protocol);
        let start = start.filter(|_| [6, 17, 132].contains(&protocol))?;
        self.ports = Some([number(start)?, number(start + 2)?]);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_mean_what_they_do_in_tcpdump() {
        let ip = [0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, 6, 0, 0, 10, 0, 0, 1, 10, 0, 1, 2];
        let frame = [&[0; 12][..], &[8, 0], &ip, &[0x80, 0, 0, 80]].concat();
        let matches = |text| Filter::parse(text).unwrap().matches(&frame);
        for text in [
            "",
            "TCP",
            "tcp dst port 443 or 80",
            "src 10.0.0.1&&!(udp)",
            "net 10.0.1.0/24",
            "portrange 1-99",
        ] {
            assert!(matches(text), "{text}");
            (0..frame.len())
                .for_each(|end| _ = Filter::parse(text).unwrap().matches(&frame[..end]));
        }
        for text in
            ["ip6", "src port 80", "udp port 1 or 80", "tcp or udp and port 1", "dst host 10.0.0.1"]
        {
            assert!(!matches(text), "{text}");
        }
        for text in ["port", "(tcp", "tcp)", "tcp udp", "host db", "tcp[13] & 2", &"(".repeat(999)]
        {
            assert!(Filter::parse(text).is_err(), "{text}");
        }
    }
}
