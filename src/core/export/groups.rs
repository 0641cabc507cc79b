//! A set of groups as people write it: `0-3,7`. `xcron recover` prints it, and `xcron export --only-groups` reads it.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use xcron_types::id::GroupId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupSet(BTreeSet<u16>);

const NONE: &str = "none";

impl GroupSet {
    pub fn contains(&self, group: GroupId) -> bool {
        self.0.contains(&group.0)
    }

    pub fn iter(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.0.iter().copied().map(GroupId)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<GroupId> for GroupSet {
    fn from_iter<I: IntoIterator<Item = GroupId>>(groups: I) -> Self {
        Self(groups.into_iter().map(|group| group.0).collect())
    }
}

impl FromStr for GroupSet {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The empty set is written as "none".
        if text == NONE {
            return Ok(Self::default());
        }

        let mut groups = BTreeSet::new();
        for range in text.split(',') {
            // A single group, such as `7`, is read as the range `7-7`.
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            match (first.trim().parse::<u16>(), last.trim().parse()) {
                (Ok(first), Ok(last)) if first <= last => groups.extend(first..=last),
                _ => {
                    return Err(format!(
                        "{range:?} is not a group or a range of groups: expected a list such as 0-3,7, or {NONE}"
                    ));
                }
            }
        }
        Ok(Self(groups))
    }
}

impl fmt::Display for GroupSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<u16> = self.0.iter().copied().collect();
        let ranges = groups.chunk_by(|group, next| group + 1 == *next).map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run[0].to_string(),
        });
        let text = ranges.collect::<Vec<_>>().join(",");
        f.write_str(if text.is_empty() { NONE } else { &text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_is_read_as_it_is_written() {
        for (groups, text) in [(&[0, 1, 2, 3, 7, 9, 10][..], "0-3,7,9-10"), (&[], "none")] {
            let set: GroupSet = groups.iter().copied().map(GroupId).collect();
            assert_eq!((set.to_string().as_str(), text.parse()), (text, Ok(set.clone())));
        }
        for wrong in ["", "3-1", "1,,2", "a", "70000"] {
            assert!(wrong.parse::<GroupSet>().is_err(), "{wrong}");
        }
    }
}
