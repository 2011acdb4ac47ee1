//! Turns a seed into a script. The script does not depend on what the cluster does.

use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};

use super::repertoire::{COMMANDS, FAULTS, START, VARIABLES};

/// Returns a script in which each round is a few commands and faults, and then `settle`.
pub fn script(seed: u64, rounds: usize) -> Vec<String> {
    let mut dice = Dice { random: StdRng::seed_from_u64(seed), home: format!("n{}", seed % 3 + 1) };
    let (topics, faults) = (dice.favour(COMMANDS), dice.favour(FAULTS));
    let mut script = vec![dice.expand(START)];
    for _ in 0..rounds {
        for _ in 0..dice.random.random_range(2..=5) {
            let [first, second] = [(); 2].map(|()| {
                let topic = dice.pick(&topics);
                dice.line(topic)
            });
            let fault = dice.line(&faults);
            let delay = 25 << dice.random.random_range(0..6);
            script.push(match dice.random.random_range(0..10) {
                0 | 1 => fault,
                _ if first.contains("settle") || !ends_with_command(&first) => first,
                2 => format!("{first} &; wait {delay}; {fault}"),
                3 | 4 => format!("{first} &; {second}"),
                _ => first,
            });
        }
        script.push("settle".to_owned());
    }
    script
}

fn ends_with_command(line: &str) -> bool {
    line.rsplit("; ").next().is_some_and(|step| step.contains("weft "))
}

/// Returns an endless series of lines of commands, without regard to their weights.
pub fn lines(seed: u64) -> impl Iterator<Item = String> {
    let mut dice = Dice { random: StdRng::seed_from_u64(seed), home: "n1".to_owned() };
    let all =
        Vec::from_iter(COMMANDS.iter().flat_map(|(_, topic)| *topic).map(|(_, line)| (1, *line)));
    std::iter::repeat_with(move || dice.line(&all))
}

struct Dice {
    random: StdRng,
    home: String,
}

impl Dice {
    /// Raises some weights for one script. With even odds, the same few features would seldom meet
    /// several times in a row.
    fn favour<T: Copy>(&mut self, choices: &[(u32, T)]) -> Vec<(u32, T)> {
        choices.iter().map(|(weight, it)| (weight * self.pick(&[(2, 1), (1, 5)]), *it)).collect()
    }

    fn pick<T: Copy>(&mut self, choices: &[(u32, T)]) -> T {
        choices.choose_weighted(&mut self.random, |it| it.0).expect("there are choices").1
    }

    fn line(&mut self, lines: &[(u32, &str)]) -> String {
        let line = self.pick(lines);
        self.expand(line)
    }

    fn expand(&mut self, line: &str) -> String {
        let mut line = line.to_owned();
        for (name, value) in VARIABLES {
            if line.contains(name) {
                line = line.replace(name, &self.choose((*value).to_owned()));
            }
        }
        let mut hosts = ["n1", "n2", "n3"];
        hosts.shuffle(&mut self.random);
        for (name, host) in ["$a", "$b", "$c"].into_iter().zip(hosts) {
            line = line.replace(name, host);
        }
        let line = self.choose(line).replace("$h", &self.home);
        Vec::from_iter(line.split_whitespace()).join(" ").replace(" ;", ";")
    }

    /// Replaces each `{this|that}`, from the inside out.
    fn choose(&mut self, mut text: String) -> String {
        while let Some(end) = text.find('}') {
            let start = text[..end].rfind('{').expect("braces come in pairs");
            let choices = Vec::from_iter(text[start + 1..end].split('|').map(|it| (1, it)));
            let chosen = self.pick(&choices).to_owned();
            text.replace_range(start..=end, &chosen);
        }
        text
    }
}
