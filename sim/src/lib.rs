//! The whole xcron cluster on one thread, from one seed.
//!
//! # Map
//! `world` moves everything on, step by step. `host` is a node's machine and process; below it `disk`, `clock`, `net`, `targets`,
//! `channels` and `dice` are the seams of the product, and `os` what libraries read behind its back. A scenario (`scenarios/`) acts on the
//! world through its `stage`; `history` is what happened, `invariants/` judge it. `command` is the command line.
//!
//! Nothing in the product knows of this crate.
//!
//! # Checks
//!
//! The default scenario, the *swarm*, draws a cluster, a load and up to seven kinds of fault from the seed, including
//! operator actions such as rolling restarts. Half of the seeds add long jobs, alert rules, and tasks that are revived
//! or restarted. In a third, a calendar keeps changing. Two in five add the end-to-end check below. At the end, the
//! scenario removes all faults, and requires every node to serve and every replica to pass verification.
//!
//! A check proves nothing if its situation never occurs. So with `--sometimes`, a range of seeds fails if it never
//! reached one of the states that it should test.
//!
//! A leadership transfer briefly pauses its group, even if it is then given up. The simulation records when each pause
//! begins, and I1 allows a longer gap between two attempts only there, of at most two seconds.
//!
//! Most invariants are checked against the nodes' own records. I44, that each run is done once or reported, is checked
//! end to end, as the judge does: only from what the receivers, an alert channel and an operator have seen. The check
//! covers three recurring tasks, whose operator edits, cancels, retries and resolves during the faults. Two of the
//! tasks are long jobs, which two workers compete to claim.
//!
//! The scenario `data_restored_from_backup` also moves these tasks to new clusters, by an import and by a restore. I44
//! then has two exceptions:
//!
//! - After a restore, a job that has run since the backup keeps its `webhook-id`, but may run again on the worker that
//!   has not seen it.
//! - If the import reports a loss for a task, that task's runs around the time of the export are not checked.
//!
//! `periods_through_crashes` checks I45 in the same way for tasks with periods that depend on each other, also through
//! an import or a restore. A simulated run is shorter than a day, so the scenario makes days come due by raising
//! `period.offset`.
pub mod channels;
pub mod clock;
pub mod command;
pub mod dice;
pub mod disk;
pub mod history;
pub mod host;
pub mod invariants;
pub mod nemesis;
pub mod net;
pub mod operator;
pub mod options;
pub mod os;
pub mod position;
pub mod restored_nodes;
pub mod scenarios;
pub mod stage;
pub mod strands;
pub mod swarm;
pub mod targets;
pub mod worker;
pub mod workload;
pub mod world;
