//! Starts, restarts, signals, and moves of a node or its data directory.

mod blocked_output;
mod clean_restart;
mod console_lost;
mod damaged_node;
mod departed;
mod from_files;
mod held_requests;
mod host_names;
mod new_settings;
mod next_start;
mod no_request_lost;
mod old_disk;
mod old_machines;
mod orders;
mod restart_cures;
mod restart_forms;
mod restart_unnoticed;
mod rolling;
mod same_directory;
mod settings_table;
mod signals;
mod slow_clients;
mod start_obstacles;
mod start_risks;
mod wiped_founder;
