//! The request that a receiver gets.
