//! The system tests: real `annals` processes, reached through their sockets and their command line.
//!
//! Each module covers one topic, and [`support`] has what they share. They form one binary, because
//! each further binary would compile the support code and link all dependencies again.

mod support;

mod access;
mod amplification;
mod backup;
mod backup_s3;
mod bench;
mod cancellation;
mod command_line;
mod completion;
mod connect_program;
mod created_by;
mod cut_off;
mod dcb;
mod destructive;
mod dev_accounts;
mod dev_sql;
mod erasure;
mod erasure_backup;
mod erasure_commands;
mod erasure_projections;
mod erasure_readers;
mod erasure_rules;
mod groups;
mod history;
mod hostile;
mod import;
mod import_dry_run;
mod lifecycle;
mod maintenance;
mod model_based;
mod observability;
mod one_node;
mod operator;
mod otlp;
mod permission_matrix;
mod projections;
mod releases;
mod restart;
mod scavenge;
mod schemas;
mod slow_commits;
mod suspended_work;
mod three_nodes;
mod tls;
mod transcripts;
mod untrusted_text;
mod verify;
