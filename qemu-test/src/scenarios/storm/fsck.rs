// SPDX-License-Identifier: GPL-2.0-only
//! Tells damage from what a healthy GFS2 leaves behind when nodes die.
//!
//! - The sum of free blocks may lack the changes of a dead node; see `shared_fs.rs`.
//! - A file is unlinked and freed in separate transactions. If the node dies in between, the inode
//!   and its data stay allocated until GFS2 runs short of space.
//! - A new inode's block is allocated in one transaction and initialized in another, with two lock
//!   requests in between. A node that dies there leaves an "invalid inode" that nothing refers to.
//!   If it dies before a third transaction, the inode is valid but in no directory.
//!   fsck would take a deleted inode that is still in such a block for a live one, with blocks of
//!   other files. So the storm mounts with `discard`, which zeroes freed blocks.
//!
//! The in-tree module leaves the same. fsck reports such blocks as free, and corrects the counts of
//! their resource groups. Any other finding is damage, such as a used block that is marked free.

/// Whether the output of `fsck.gfs2 -n` has only those findings.
pub(in crate::scenarios) fn is_undamaged(output: &str) -> bool {
    let mut leftovers = Leftovers::default();
    let is_explained = |line: &str| leftovers.add(line).is_some() || is_harmless(line);
    output.lines().map(str::trim).all(is_explained) && leftovers.is_consistent()
}

/// The allocated but unused blocks that fsck has reported.
#[derive(Default)]
struct Leftovers {
    has_unlinked: bool,
    has_data: bool,
    /// Reported blocks and inodes, less the corrections of the resource groups.
    blocks: i64,
    inodes: i64,
}

impl Leftovers {
    /// Returns `None` unless the line is about such a block.
    fn add(&mut self, line: &str) -> Option<()> {
        if let Some(rest) = line.strip_suffix(" but FSCK saw 0 (free)") {
            let (_, state) = rest.split_once("bitmap says ")?;
            let is_data = state == "1 (data)";
            self.has_unlinked |= state == "2 (other)";
            self.has_data |= is_data;
            self.blocks += 1;
            self.inodes += i64::from(!is_data);
        } else if let Some(correction) = correction(line, "free count") {
            self.blocks -= correction;
        } else {
            self.inodes += correction(line, "Inode count")?;
        }
        Some(())
    }

    fn is_consistent(&self) -> bool {
        self.blocks == 0 && self.inodes == 0 && (self.has_unlinked || !self.has_data)
    }
}

/// What fsck would add to a count of a resource group.
fn correction(line: &str, count: &str) -> Option<i64> {
    let (_, numbers) = line.split_once(&format!("{count} inconsistent: is "))?;
    let (is, should) = numbers.split_once(" should be ")?;
    Some(should.parse::<i64>().ok()? - is.parse::<i64>().ok()?)
}

/// Whether a line is about progress or the sum of free blocks, or accompanies a leftover.
fn is_harmless(line: &str) -> bool {
    let begins = [
        "Initializing",
        "Validating",
        "Level 1",
        "(level 1 passed",
        "Starting",
        "Reconciling bitmaps",
        "blocks:",
        "free:",
        "dinodes:",
        "Bitmap at block",
        "Found invalid inode at block",
        "Found unlinked inode at",
        "Unlinked inode left unlinked",
        "The bitmap inconsistency was ignored",
        "Resource group counts left",
    ];
    let words = [
        " complete",
        "statfs file",
        "statfs values",
        "was 'DINODE', should be FREE",
    ];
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
    fn only_unused_inodes_and_their_data_are_accepted() {
        assert!(is_undamaged(UNLINKED));
        for (sound, damaged) in [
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
