//! Seeds that once failed, by the name of what they found. They run with every test, for ever.
//!
//! A seed means the same only as long as the simulator draws the same lots: after a change of the simulator it is one seed more among many, and what it
//! found is kept by the test that was written with the repair.

/// A name and a seed.
pub type Regression = (&'static str, u64);

/// All of them.
pub const ALL: &[Regression] = &[
    // A node that joins was told the newest state, and then took an older snapshot for news.
    ("the epoch of a node that joins does not go back", 25),
    // A log that ran into a full disk is replaced by maintenance, and rows that wait become durable by that.
    ("what waits is durable when a log was replaced", 17),
    // Its messages came from an unknown node, and only those messages would have introduced that node.
    ("a node that was away meets a leader that joined meanwhile", 413),
    // It was known by where it begins, and that had been mended.
    ("a hole of the log that grows is damage again", 705),
    // Its pages were called clean after the failed sync of its first start, and lost with the power.
    ("a segment whose first sync failed gets its header once more", 1013),
    // It still saw itself as the only holder of everything, and answered alone, while the others had acknowledged the first writes.
    ("a node that has not heard of the first data does not read alone", 1605),
    // A snapshot that failed on the way had left a segment, and the power went while it and the one before it were removed.
    ("a Raft log that begins in the middle of what was said anew is read", 2085),
    // Its view stood still, and with it the health of the other nodes.
    ("a node that cannot make a deletion does not go on saying SAFE", 983),
    // Two of the four voters that were left were dead.
    ("a voter that the majority needs keeps its vote", 1487),
    // The second missing segment had the rows that mended the first.
    ("a gap of the log that grows by a segment is damage again", 2113),
    // Their sync had failed, and the next comparison found nothing to fetch.
    ("damage is mended only when the rows are durable", 2399),
    // Two wrong clocks stood against two others.
    ("only a majority refuses the present of a peer", 685),
    // The doubt ended between the comparison of the samples and their bounds.
    ("an unconfirmed clock refuses nothing for good", 7012),
    // A removal leaves the epoch as it is.
    ("no shard is cut over to a removed node", 7348),
    // The leader died before it had told that voter of the new ones.
    ("a voter that was away elects a node that joined meanwhile", 13420),
    // Of four voters, the leaving one was dead and another was removed.
    ("a leaving voter loses its vote before a spare one", 19098),
    // The checks expected it to be dropped, although the factor was 5 and three nodes were left.
    ("a lost node keeps a copy that no other node can take", 34879),
    // The check blamed a node that had skipped epochs for two steps that were each right.
    ("a shard moves to a node that is then removed", 44784),
    // Each move of a shard with two copies waited for three time-outs of the dead one.
    ("a fill does not wait for a peer that is down", 47327),
    // The check looked at the clock after it had been set right.
    ("a refusal is judged by the clock of its moment", 52071),
    // The log was replaced after a full disk, and the flush failed.
    ("a replica does not commit rows that no log has", 62187),
    ("a replica does not commit rows that no log has", 82714),
    // The check saw the lost row in memory again, where a failed sync had left it.
    ("a rotting disk may lose a row that is acknowledged later", 62301),
    // The simulated administrator raised the factor to the number of nodes while one was to be drained.
    ("a drain keeps the room that it needs", 70272),
    // The check forgot the acknowledged value when a start found an older one.
    ("a replica may lose a value after it has acknowledged it", 74721),
    // The simulated administrator destroyed two of five voters while a third was losing its vote.
    ("a departure leaves a majority of the next voters", 83570),
    ("a departure leaves a majority of the next voters", 86650),
    // A removed node took it, and the check counted a majority that another write had made.
    ("a write to one copy promises no majority", 87356),
];
