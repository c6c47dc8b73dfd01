// SPDX-License-Identifier: GPL-2.0-only
//! Tells damage from what a healthy GFS2 leaves behind when nodes die.
//!
//! - The sum of free blocks may lack the changes of a dead node; see `shared_fs.rs`.
//! - A file is unlinked and freed in separate transactions. If the node dies in between, the inode
//!   stays allocated until GFS2 runs short of space. fsck reports it and its data as free blocks,
//!   and corrects the counts of their resource group.

/// Whether the output of `fsck.gfs2 -n` has only those two findings.
pub(super) fn is_undamaged(output: &str) -> bool {
    let mut leftovers = Leftovers::default();
    let is_explained = |line: &str| leftovers.add(line).is_some() || is_harmless(line);
    output.lines().map(str::trim).all(is_explained) && leftovers.is_balanced()
}

/// The unlinked inodes that fsck has reported.
#[derive(Default)]
struct Leftovers {
    /// The block after the last reported one.
    next: Option<i64>,
    /// Reported blocks and inodes, less the corrections of the resource groups.
    blocks: i64,
    inodes: i64,
}

impl Leftovers {
    /// Returns `None` unless the line is about an unlinked inode.
    fn add(&mut self, line: &str) -> Option<()> {
        if let Some(rest) = line.strip_prefix("Block ") {
            let block: i64 = rest.split_once(' ')?.0.parse().ok()?;
            let state = rest.strip_suffix(" but FSCK saw 0 (free)")?;
            let is_inode = state.ends_with("bitmap says 2 (other)");
            let is_its_data = state.ends_with("bitmap says 1 (data)") && self.next == Some(block);
            (is_inode || is_its_data).then_some(())?;
            self.next = Some(block + 1);
            self.blocks += 1;
            self.inodes += i64::from(is_inode);
        } else if let Some(correction) = correction(line, "free count") {
            self.blocks -= correction;
        } else {
            self.inodes += correction(line, "Inode count")?;
        }
        Some(())
    }

    fn is_balanced(&self) -> bool {
        self.blocks == 0 && self.inodes == 0
    }
}

/// What fsck would add to a count of a resource group.
fn correction(line: &str, count: &str) -> Option<i64> {
    let (_, numbers) = line.split_once(&format!("{count} inconsistent: is "))?;
    let (is, should) = numbers.split_once(" should be ")?;
    Some(should.parse::<i64>().ok()? - is.parse::<i64>().ok()?)
}

/// Whether a line is about progress or the sum of free blocks, or declines a repair.
fn is_harmless(line: &str) -> bool {
    let begins = [
        "Initializing",
        "Validating",
        "Level 1",
        "(level 1 passed",
        "Starting",
        "blocks:",
        "free:",
        "dinodes:",
        "Bitmap at block",
        "Resource group counts left",
    ];
    let words = [" complete", "statfs file", "statfs values"];
    line.is_empty()
        || begins.iter().any(|word| line.starts_with(word))
        || words.iter().any(|word| line.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLINKED: &str = "Starting pass1
        Block 25809 (0x64d1) bitmap says 2 (other) but FSCK saw 0 (free)
        Bitmap at block 25809 (0x64d1) left inconsistent
        Block 25810 (0x64d2) bitmap says 1 (data) but FSCK saw 0 (free)
        Bitmap at block 25810 (0x64d2) left inconsistent
        RG #24656 (0x6050) free count inconsistent: is 55225 should be 55227
        RG #24656 (0x6050) Inode count inconsistent: is 70 should be 69
        Resource group counts left inconsistent";

    #[test]
    fn only_unlinked_inodes_and_their_data_are_accepted() {
        assert!(is_undamaged(UNLINKED));
        for (sound, damaged) in [
            ("Block 25810", "Block 25900"),
            ("says 2 (other)", "says 3 (inode)"),
            (
                "1 (data) but FSCK saw 0 (free)",
                "0 (free) but FSCK saw 1 (data)",
            ),
            ("55227", "55228"),
            ("be 69", "be 68"),
            ("Starting pass1", "Found duplicate block"),
        ] {
            assert!(
                !is_undamaged(&UNLINKED.replace(sound, damaged)),
                "{damaged}"
            );
        }
    }
}
