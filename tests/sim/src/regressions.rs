//! Seeds that once failed. They are part of every test run, and each comment describes the original bug.
//!
//! A seed reproduces its scenario only while the simulator draws the same random numbers. After that it is an ordinary
//! seed, and the test that was added with the fix guards against the bug.

/// A name and a seed.
pub type Regression = (&'static str, u64);

pub const ALL: &[Regression] = &[
    // A joining node received the newest state, and then accepted an older snapshot.
    ("the epoch of a node that joins does not go back", 25),
    // Maintenance replaces a log that hit a full disk, which makes the pending rows durable.
    ("what waits is durable when a log was replaced", 17),
    // A node ignored the leader because it did not know it, and could have learned of it only from the leader.
    ("a node that was away meets a leader that joined meanwhile", 413),
    // A damaged range of the log grew unnoticed: it was identified by its start, which was marked as repaired.
    ("a hole of the log that grows is damage again", 705),
    // A new log segment's pages were marked clean after its first sync failed, and were lost in a power loss.
    ("a segment whose first sync failed gets its header once more", 1013),
    // The node still saw itself as the only replica and read locally, while others had acknowledged the first writes.
    ("a node that has not heard of the first data does not read alone", 1605),
    // A failed snapshot left a segment behind, and power failed while that segment and its predecessor were deleted.
    ("a Raft log that begins in the middle of what was said anew is read", 2085),
    // A failed deletion froze a node's view, including the health of the other nodes, so it kept reporting SAFE.
    ("a node that cannot make a deletion does not go on saying SAFE", 983),
    // A voter was demoted although two of the four remaining voters were dead.
    ("a voter that the majority needs keeps its vote", 1487),
    // A second log segment went missing unnoticed. It held the rows that had repaired the loss of the first.
    ("a gap of the log that grows by a segment is damage again", 2113),
    // Damage counted as repaired although the fetched rows were not synced: the retry found nothing to fetch.
    ("damage is repaired only when the rows are durable", 2399),
    // Valid samples were rejected when two wrong clocks tied with two other clocks.
    ("only a majority refuses the present of a peer", 685),
    // The clock became confirmed between comparing it with the samples and computing their time bounds.
    ("an unconfirmed clock refuses nothing for good", 7012),
    // A shard was cut over to a removed node, because a removal does not change the epoch.
    ("no shard is cut over to a removed node", 7348),
    // No leader was elected: the old one died before it had told a returning voter about the new voters.
    ("a voter that was away elects a node that joined meanwhile", 13420),
    // Of four voters, a surplus one was removed before the leaving one, which was dead.
    ("a leaving voter loses its vote before a spare one", 19098),
    // The checks expected the lost node to be dropped, although the replication factor was 5 and three nodes were left.
    ("a lost node keeps a copy that no other node can take", 34879),
    // The check flagged a node that had skipped epochs and so saw two valid steps as one.
    ("a shard moves to a node that is then removed", 44784),
    // Each move of a shard with two replicas waited for three timeouts of the dead replica.
    ("a fill does not wait for a peer that is down", 47327),
    // The check of a rejected write read the node's clock after it had been corrected.
    ("a refusal is judged by the clock of its moment", 52071),
    // Rows counted as durable although the log was replaced after a full disk, and their flush failed.
    ("a replica does not commit rows that no log has", 62187),
    ("a replica does not commit rows that no log has", 82714),
    // The durability check saw a row lost to bit rot in memory again, where a failed sync had left it.
    ("a rotting disk may lose a row that is acknowledged later", 62301),
    // The simulated administrator raised the replication factor to the node count while a drain was pending.
    ("a drain keeps the room that it needs", 70272),
    // The check forgot the acknowledged value when a restart recovered an older value.
    ("a replica may lose a value after it has acknowledged it", 74721),
    // The simulated administrator destroyed two of five voters while a third was losing its vote.
    ("a departure leaves a majority of the next voters", 83570),
    ("a departure leaves a majority of the next voters", 86650),
    // A removed node accepted the write, and the check counted a majority that another write had created.
    ("a write to one copy promises no majority", 87356),
    // The old-clock scenario flushed while a node was joining, so repaired rows in memory delayed compaction.
    ("the old-clock drill waits for moves", 3_989_944_309),
    ("a series of a rule's failed write was stored, and never ended", 10_000_000_016),
    ("a missed turn ended series in the next turn, which was missed too", 10_000_000_028),
    ("the owner did not end a series of a turn that the standby had recorded", 10_000_000_044),
    ("a node with a full disk kept the view of an empty cluster, and answered from it", 510_052_475),
    ("the old-clock drill began as a node joined, and did not retry a write", 3_406_857_063),
    // A hedged read of a slow local disk ended after the comparison, and its series took the indexes of others.
    ("a local result that arrives during a fetch is ignored", 250),
    // The inputs of a merge were deleted although the list of contents could not be written.
    ("merged blocks are not missing after a full disk", 22_695_407_424),
    // The simulator expected the gap to close by itself.
    ("the gap of a lost disk is accepted", 22_695_407_711),
    // The second peer hung after the read had begun, so it was not known as sick.
    ("a read with an old placement does not wait for a hung peer", 26_311_000_041),
    // A hedge had asked the third replica for digests too, so none was left to ask for rows.
    ("a read with two digests does not wait for the rows of a hung peer", 26_097_524_373),
    // The folder's sync failed after the removal, and the list of contents required the segment again.
    ("a removed log segment is not missing after a restart", 22_019_670_407),
    // The simulator required a row that was never acknowledged, and that no other replica had.
    ("a repair from other replicas need not restore an unacknowledged row", 22_659_447_054),
    // The simulator required a row that was written between the failure of a deletion and that start.
    ("a start replays a failed deletion", 22_032_589_043),
    // The simulator missed the rows of a copied block that could not be opened until the next start.
    ("a block counts although the engine cannot read it at the start", 22_032_588_846),
    // The folder's sync failed, and a power loss brought back a block that the file `deletions` no longer named.
    ("deleted samples do not return with a removed block", 22_724_560_525),
    // The repair could not be recorded, so a start read the quarantined file again, without its deletions.
    ("deleted samples do not return from a repaired block", 22_724_560_586),
    // The list of contents could not be written when the block was taken out of use.
    ("a recovered block is not missing after a restart", 22_724_560_510),
    // The damage was closed before the list of contents had the recovered block.
    ("the loss of a recovered block is noticed", 22_317_226_494),
    // The delay was computed from the number of records at the failed attempt, although nearly all had closed since.
    ("a quarantined file is read again soon after the others are back", 22_317_226_570),
    ("a move does not wait long for a readable file in quarantine", 22_317_226_515),
    // With five copies on three remaining nodes, dropping one removed copy waited for the other one to catch up.
    ("the copies of two removed nodes are dropped", 772_655_563),
    // The simulator expected the gap to close by itself.
    ("the gap of a removed node is accepted", 22_724_560_474),
    // The simulator missed a row that was replayed from the log, because the blocks of its series were unreadable.
    ("the log counts although the engine cannot read a block at the start", 22_288_351_571),
    // The jitter of the other nodes rose above a quarter of its delay for a moment.
    ("a starved node stays named", 26_879_027_899),
    // In every retry, the first piece filled the log's buffer, which then refused the next.
    ("a split write that exceeds the log's buffer ends", 20_000_000_200),
    // The simulator expected a single file, although blocks had reached their limit.
    ("a merge may end in several files", 269),
    // The simulator expected answers before the only other copy could be rebuilt.
    ("clients of a large shard with two copies wait for its rebuild", 28_000_000_103),
    ("clients of a large shard wait for its third copy after a loss", 28_000_000_031),
    // The simulator gave every new copy the bad sector of the first file with its name.
    ("a block that is copied again is complete", 24_000_000_009),
    ("a block that is copied again is readable", 24_000_000_020),
    // A full disk kept the log from being created, and the next start reported it as lost.
    ("a log that was never created is not missing", 646_650_260),
    // The simulator took the rows for durable, although the engine did not.
    ("a start on a full disk replays rows that a failed fsync has dropped", 646_649_849),
    // The simulator never emptied the log's buffer between the two appends of a write.
    ("new series are written beside known ones that fill the buffer", 646_651_174),
    // The simulator shrank the frames but not the batches, which then had too many frames for the write timeout.
    ("a restore ends with small frames", 31_472_797_623),
    // The simulator counted a node whose disk it had destroyed, and so asked for a drain that had no destination.
    ("a drain waits for enough nodes", 1_058_452_046),
    // Only the remaining replica was asked, although the damaged and the leaving one had acknowledged the row.
    ("damage is not repaired without the replica that is being dropped", 22_419_545_568),
    // The leader took it for dead, and the nodes that still heard it kept it from being declared lost.
    ("a node that can only call is emptied although it sends no heartbeats", 26_022_198_633),
    // One replica had the next placement, and the write waited until its deadline for another that was just cut off.
    ("a write does not wait for a silent replica under an old placement", 3_000_341),
    // The simulator took an append that was refused for lack of memory as if it had stored nothing.
    ("an append without memory for its new series stores the others", 22_003_000_020),
    // The simulator expected a node to start although it had never received the log of the control plane.
    ("a node that has only just joined is no remaining copy", 20_001_000_058),
    // The read avoided its slow local disk, and waited until its deadline for a peer that was just cut off.
    ("a slow local disk replaces a silent peer", 20_004_000_067),
    // The standby's checkpoints were always older than the turns that the owner could not store.
    ("an owner that cannot write reopens no resolved alert", 10_004_000_027),
    // The lookup ignored the newer placement of a replica that it took for sick, and waited for a dead one.
    ("a newer placement of any replica begins another attempt", 5_000_360),
    // A peer's copy of the block replaced the file that could not be moved to quarantine yet.
    ("an import leaves a damage record its file", 22_005_000_009),
    // The replica was asked only once, and the third one had just lost power.
    ("a replica that was behind is asked again", 6_000_734),
    // The peer restarted during the fetch, and the third replica was still suspected.
    ("a suspected replica takes over a silent fetch", 6_000_690),
    // The move was cut over before the next maintenance had listed the copied blocks, and one of them then vanished.
    ("a complete copy notices a missing block", 7_000_550),
    // The simulator knew this exception only by its message, but the leader came just before the timeout.
    ("the first write may spend its time waiting for a leader", 28_308_031_584),
    // The sender's pause before each single refusal counted as a time of refusals, which postponed the standby.
    ("one node that refuses writes does not postpone the rules", 10_617_500_699),
    // The simulator expected a start to miss the blocks that a cancelled move had left behind.
    ("the blocks of a cancelled move may vanish unnoticed", 528_285_330),
    // The simulator expected a node to know a placement that no leader could have told it.
    ("a node that was cut off needs a leader to learn of a move", 528_285_329),
    // The simulator did not name a node as lost that had just joined and could not start again.
    ("a node that has only just joined is named as lost", 20_528_285_296),
    // Only a replica that had not been asked yet counted as a replacement, so the read waited until its deadline.
    ("a replica that was a hedge takes over a silent fetch", 610_000_833),
    // The deletion removed a series between the digests and the fetch, and the third replica was down.
    ("a read outlasts a concurrent deletion", 610_001_226),
    // The simulator knew a full queue only by its message, but the client was told the error of another replica.
    ("a full log and a starting replica leave no majority", 610_000_553),
    // The simulator took a loss for accepted that had ceased to be one.
    ("a loss may end between the dry run and the request", 20_610_000_349),
    // The simulator sent all series in one write, whose tiny frames took longer than the write timeout.
    ("writes beside a sick node fit into their timeout", 26_610_000_335),
    // The simulator counted a copy whose node was cut off from the leader, and had missed a placement.
    ("a copy under an outdated placement is no part of a majority", 28_431_087_855),
    // Each round copied the same blocks, which a local merge had replaced, and then lost its peers.
    ("a fill does not copy its merged blocks forever", 4_761_649),
    // The survivor was cut off while a third copy was added, and said that every write had needed it.
    ("an outdated survivor does not promise that nothing is missing", 20_004_761_026),
    // The simulator allowed no time for the attempts under four placements, at a round trip of 880 ms.
    ("each placement costs a distant write its round trips", 463_264_666),
    // The log failed and was replaced between two inspections of the simulator.
    ("a short failure of a log counts", 266_443_049),
    // The simulator destroyed a second node just before a placement gave both of them the same shards.
    ("losses before the first write leave a majority of any placement", 788_347_502),
    // The simulator expected a node to know of the cluster's first write, which its stalled disk could not store.
    ("a node learns of the first write through its disk", 843_026_058),
    // A drill sent all series in one write, whose tiny frames took longer than the write timeout.
    ("the writes of a drill fit into their timeout", 22_457_032_108),
    // The block was still unreadable at the next start, which put it back into use and kept its damage forever.
    ("a restart does not strand a block on its way to quarantine", 22_457_032_226),
    // A fetch was given up after a second for a replica that had just restarted, and the read failed with time left.
    ("a slow replica is asked again when its substitute fails", 19_887_346),
    // A raise of the replication factor was committed late, and the administrator waited forever for a drain.
    ("the administrator makes room for a drain", 443_973_125),
    // The simulator left the leader room for one command, and did not take the other's timeout for a full buffer.
    ("a command that finds the leader's queue full succeeds alone", 811_646_603),
];
