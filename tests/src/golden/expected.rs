//! `expected.txt`, which describes a capture. The lines after a `node` line are about that node.
//!
//! ```text
//!   args ARGUMENTS        of all nodes; after a `node` line, further ones of that node
//!   promote COMMAND       makes the deployment writable when node 0 runs it
//!   node ID PRIMARY       the next node: its ID, and the number of its primary; `-` for none
//!   stored FACT           its metadata store records this; see `stored.rs`
//!   slots RANGES          its slots once an unfinished migration has completed
//!   read COMMAND = REPLY  it gives this reply; `; ` separates the commands of one connection
//!   shows COMMAND = TEXT  its reply contains this text
//! ```

#[derive(Default)]
pub struct Expected {
    pub args: Vec<String>,
    pub promotion: Option<String>,
    pub nodes: Vec<ExpectedNode>,
}

#[derive(Default)]
pub struct ExpectedNode {
    pub id: Option<String>,
    pub primary: Option<usize>,
    pub args: Vec<String>,
    pub stored: Vec<String>,
    pub slots: Option<String>,
    /// Commands and their replies.
    pub reads: Vec<(String, String)>,
    /// Commands and parts of their replies.
    pub shows: Vec<(String, String)>,
}

impl Expected {
    pub(super) fn parse(text: &str) -> Expected {
        let mut expected = Expected::default();
        for line in text.lines() {
            let (keyword, rest) = line.split_once(' ').expect("a keyword");
            let words = || rest.split(' ').map(str::to_owned).collect();
            let exchange = || {
                let (command, reply) = rest.split_once(" = ").expect("a command and a reply");
                (command.to_owned(), reply.to_owned())
            };
            match (keyword, expected.nodes.last_mut()) {
                ("args", None) => expected.args = words(),
                ("promote", None) => expected.promotion = Some(rest.to_owned()),
                ("node", _) => {
                    let (id, primary) = rest.split_once(' ').expect("an ID and a primary");
                    expected.nodes.push(ExpectedNode {
                        id: (id != "-").then(|| id.to_owned()),
                        primary: primary.parse().ok(),
                        ..ExpectedNode::default()
                    });
                }
                ("args", Some(node)) => node.args = words(),
                ("stored", Some(node)) => node.stored.push(rest.to_owned()),
                ("slots", Some(node)) => node.slots = Some(rest.to_owned()),
                ("read", Some(node)) => node.reads.push(exchange()),
                ("shows", Some(node)) => node.shows.push(exchange()),
                _ => panic!("unknown line in expected.txt: {line}"),
            }
        }
        expected
    }
}
