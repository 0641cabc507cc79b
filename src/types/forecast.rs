//! The forecast of runs.
