//! The consistent-hash ring of 512 slots (`--ring slots512`). Each replica occupies nine slots, called its virtual servers. The
//! hash functions are quadratic polynomials, and collisions are resolved by linear probing.
//!
//! Other programs depend on the ring's exact assignments, which `tests/golden/slots512.json` records as slot tables and
//! shares. The distribution is poor, because squares take few values modulo a power of two. With the default hash
//! functions and three replicas, one replica gets 83.6 % of all requests. The admin page compares this ring with the
//! other algorithms.
//!
//! The owner of a slot depends on the order in which replicas joined and left, so the ring is updated in place and
//! never rebuilt.

use super::key::Key;
use crate::replica_id::ReplicaIndex;
use sha2::{Digest as _, Sha256};

/// The number of slots in the ring.
pub(crate) const SLOTS: usize = 512;
/// The number of virtual servers per replica. They are numbered from 1.
pub(crate) const VIRTUAL_SERVERS: u64 = 9;
/// The maximum number of replicas that fit in the ring.
pub const RING_REPLICAS_MAX: usize = SLOTS / VIRTUAL_SERVERS as usize;

/// The pair of hash functions for requests and virtual servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum HashPair {
    /// Pair 0. Request i hashes to i² + 2i + 17, and virtual server j of replica i hashes to i² + j² + 2j + 25.
    #[default]
    Plain,
    /// Pair 1. It uses 1427i² + 2503i + 2003 for requests, and 1249i² + 2287j² + 1663j + 2287 for virtual servers.
    Primes,
    /// Pair 2. It applies SHA-256 to the values of pair 0.
    Sha256,
}

impl HashPair {
    /// Returns pair 0, 1 or 2, or `None` for any other number.
    #[must_use]
    pub fn numbered(number: u8) -> Option<Self> {
        [Self::Plain, Self::Primes, Self::Sha256].get(usize::from(number)).copied()
    }

    /// Returns the slot at which the search for the owner of request `id` starts.
    #[must_use]
    pub fn request(self, id: u32) -> usize {
        let i = u64::from(id);
        match self {
            Self::Plain => in_slots(i * i + 2 * i + 17),
            Self::Primes => in_slots(1427 * i * i + 2503 * i + 2003),
            Self::Sha256 => in_slots(digest(i * i + 2 * i + 17)),
        }
    }

    /// Returns the slot at which probing starts for virtual server `copy` of replica `number`. `copy` and `number` both
    /// count from 1.
    #[must_use]
    pub fn server(self, number: u64, copy: u64) -> usize {
        let (i, j) = (number, copy);
        match self {
            Self::Plain => in_slots(i * i + j * j + 2 * j + 25),
            Self::Primes => in_slots(1249 * i * i + 2287 * j * j + 1663 * j + 2287),
            Self::Sha256 => in_slots(digest(i * i + j * j + 2 * j + 25)),
        }
    }
}

fn in_slots(value: u64) -> usize {
    (value % SLOTS as u64) as usize
}

/// Hashes the value's big-endian bytes, without leading zeros, with SHA-256. Returns the last eight bytes of the
/// digest, which are enough to compute the digest modulo 512.
fn digest(value: u64) -> u64 {
    let bytes = value.to_be_bytes();
    let minimal = &bytes[(value.leading_zeros() / 8) as usize..];
    let digest = Sha256::digest(minimal);
    digest.last_chunk().map_or(0, |last: &[u8; 8]| u64::from_be_bytes(*last))
}

/// A consistent-hash ring that maps each of 512 slots to a replica.
#[derive(Clone, Debug)]
pub struct HashRing {
    pair: HashPair,
    slots: Box<[Option<ReplicaIndex>; SLOTS]>,
    /// Maps server numbers to replicas. A server number is the input `i` of the hash function for a replica's virtual servers.
    /// The first element belongs to server number 1.
    numbers: Vec<Option<ReplicaIndex>>,
    /// The number of request ids that hash to each slot.
    requests: Box<[u64; SLOTS]>,
}

impl HashRing {
    /// Creates an empty ring.
    #[must_use]
    pub fn new(pair: HashPair) -> Self {
        let requests = Box::new(count_requests(pair));
        Self { pair, slots: Box::new([None; SLOTS]), numbers: Vec::new(), requests }
    }

    /// Assigns a replica the smallest free server number and nine slots. If the ring is full, returns false and changes nothing.
    pub fn join(&mut self, replica: ReplicaIndex) -> bool {
        let free = self.numbers.iter().position(Option::is_none).unwrap_or(self.numbers.len());
        if free >= RING_REPLICAS_MAX {
            return false;
        }
        if free == self.numbers.len() {
            self.numbers.push(None);
        }
        self.numbers[free] = Some(replica);
        for copy in 1..=VIRTUAL_SERVERS {
            let first = self.pair.server(free as u64 + 1, copy);
            let found = slots_from(first).find(|slot| self.slots[*slot].is_none());
            self.slots[found.expect("the ring has nine slots for each of 56 replicas")] = Some(replica);
        }
        true
    }

    /// Frees a replica's slots. For each of the replica's virtual servers, this method follows the probe sequence and
    /// clears the first slot that the replica owns.
    pub fn leave(&mut self, replica: ReplicaIndex) {
        let Some(number) = self.numbers.iter().position(|owner| *owner == Some(replica)) else { return };
        self.numbers[number] = None;
        for copy in 1..=VIRTUAL_SERVERS {
            let first = self.pair.server(number as u64 + 1, copy);
            if let Some(slot) = slots_from(first).find(|slot| self.slots[*slot] == Some(replica)) {
                self.slots[slot] = None;
            }
        }
    }

    /// Returns the owner of the first occupied slot at or after the key's slot.
    #[must_use]
    pub fn owner(&self, key: Key) -> Option<ReplicaIndex> {
        slots_from(self.pair.request(key.id)).find_map(|slot| self.slots[slot])
    }

    /// The owner of each slot.
    #[must_use]
    pub fn slots(&self) -> &[Option<ReplicaIndex>; SLOTS] {
        &self.slots
    }

    /// Returns, for each slot, the replica that serves it and the number of request ids that hash to it.
    pub(super) fn exact_shares(&self) -> impl Iterator<Item = (ReplicaIndex, u64)> {
        let owners = (0..SLOTS).map(|first| slots_from(first).find_map(|slot| self.slots[slot]));
        owners.zip(self.requests.iter()).filter_map(|(owner, count)| owner.map(|owner| (owner, *count)))
    }
}

/// How many request ids hash to each slot.
fn count_requests(pair: HashPair) -> [u64; SLOTS] {
    if pair == HashPair::Sha256 {
        return SHA256_REQUESTS.map(u64::from);
    }
    // The polynomial hashes have a period of 512, so the first 512 ids are representative.
    let mut counts = [0; SLOTS];
    (0..SLOTS as u32).for_each(|id| counts[pair.request(id)] += 1);
    counts
}

/// The number of request ids that hash to each slot with [`HashPair::Sha256`]. Request ids have six digits, so there are 900,000 of them.
/// The counts are precomputed, because hashing all ids takes a second on CPUs without SHA instructions.
const SHA256_REQUESTS: [u16; SLOTS] = [
    1760, 1867, 1705, 1756, 1793, 1675, 1730, 1778, 1727, 1702, 1666, 1776, 1759, 1821, 1692, 1788, 1762,
    1821, 1857, 1755, 1738, 1811, 1759, 1750, 1852, 1780, 1782, 1802, 1723, 1736, 1767, 1751, 1731, 1659,
    1664, 1755, 1753, 1784, 1820, 1752, 1794, 1745, 1821, 1779, 1786, 1764, 1730, 1822, 1836, 1711, 1814,
    1785, 1804, 1741, 1805, 1729, 1759, 1750, 1762, 1735, 1674, 1770, 1848, 1759, 1787, 1820, 1766, 1707,
    1785, 1780, 1797, 1778, 1754, 1785, 1701, 1689, 1785, 1726, 1795, 1732, 1732, 1693, 1776, 1735, 1788,
    1734, 1801, 1757, 1748, 1688, 1799, 1945, 1706, 1772, 1824, 1715, 1802, 1741, 1778, 1686, 1774, 1743,
    1775, 1728, 1757, 1741, 1719, 1744, 1763, 1677, 1795, 1771, 1818, 1759, 1715, 1679, 1754, 1707, 1725,
    1774, 1722, 1799, 1742, 1747, 1767, 1810, 1802, 1732, 1790, 1727, 1745, 1787, 1813, 1671, 1737, 1784,
    1703, 1740, 1813, 1772, 1725, 1668, 1768, 1726, 1722, 1739, 1757, 1747, 1790, 1789, 1720, 1785, 1730,
    1830, 1816, 1744, 1798, 1777, 1719, 1713, 1670, 1721, 1805, 1755, 1725, 1732, 1743, 1843, 1767, 1737,
    1842, 1723, 1783, 1701, 1829, 1803, 1713, 1747, 1801, 1764, 1686, 1776, 1714, 1805, 1731, 1858, 1734,
    1778, 1760, 1771, 1765, 1724, 1759, 1796, 1781, 1735, 1757, 1742, 1800, 1760, 1766, 1789, 1856, 1757,
    1750, 1765, 1818, 1668, 1754, 1830, 1763, 1749, 1723, 1753, 1767, 1826, 1752, 1800, 1766, 1758, 1737,
    1747, 1771, 1801, 1734, 1759, 1763, 1781, 1754, 1715, 1766, 1795, 1752, 1729, 1655, 1733, 1687, 1734,
    1747, 1719, 1710, 1717, 1769, 1784, 1748, 1769, 1827, 1690, 1763, 1719, 1755, 1807, 1755, 1698, 1720,
    1754, 1774, 1811, 1786, 1758, 1760, 1728, 1706, 1809, 1784, 1809, 1754, 1745, 1775, 1775, 1796, 1763,
    1785, 1768, 1771, 1683, 1824, 1745, 1721, 1854, 1717, 1775, 1773, 1728, 1754, 1771, 1762, 1699, 1804,
    1789, 1739, 1773, 1750, 1823, 1710, 1792, 1748, 1778, 1701, 1775, 1802, 1748, 1769, 1788, 1785, 1742,
    1727, 1732, 1760, 1757, 1754, 1794, 1756, 1686, 1758, 1745, 1705, 1711, 1722, 1709, 1716, 1707, 1760,
    1762, 1716, 1657, 1756, 1731, 1746, 1835, 1787, 1754, 1819, 1762, 1706, 1815, 1768, 1790, 1771, 1754,
    1726, 1775, 1761, 1755, 1748, 1757, 1751, 1774, 1745, 1758, 1811, 1776, 1722, 1704, 1799, 1755, 1814,
    1844, 1742, 1781, 1721, 1784, 1728, 1691, 1733, 1763, 1696, 1812, 1768, 1765, 1778, 1805, 1759, 1806,
    1787, 1824, 1771, 1786, 1760, 1725, 1733, 1768, 1764, 1764, 1811, 1772, 1797, 1750, 1712, 1707, 1721,
    1742, 1731, 1760, 1745, 1737, 1744, 1728, 1796, 1715, 1747, 1742, 1707, 1717, 1832, 1764, 1639, 1835,
    1738, 1726, 1733, 1751, 1740, 1623, 1688, 1626, 1776, 1765, 1817, 1687, 1705, 1750, 1762, 1725, 1797,
    1745, 1708, 1652, 1736, 1812, 1770, 1770, 1695, 1742, 1759, 1708, 1780, 1779, 1753, 1821, 1812, 1742,
    1786, 1730, 1740, 1680, 1757, 1825, 1725, 1861, 1786, 1855, 1771, 1825, 1717, 1737, 1778, 1787, 1708,
    1688, 1768, 1775, 1736, 1775, 1783, 1686, 1772, 1838, 1778, 1716, 1708, 1791, 1684, 1819, 1713, 1760,
    1795, 1724, 1717, 1726, 1758, 1771, 1810, 1764, 1759, 1843, 1761, 1800, 1765, 1788, 1706, 1778, 1735,
    1816, 1747, 1740, 1766, 1732, 1773, 1796, 1790, 1851, 1807, 1711, 1741, 1722, 1825, 1759, 1705, 1797,
    1665, 1776,
];

/// Iterates over all slots, starting at `first` and wrapping around.
fn slots_from(first: usize) -> impl Iterator<Item = usize> {
    (0..SLOTS).map(move |step| (first + step) % SLOTS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balancing::key::{ID_FIRST, IDS};

    #[test]
    fn precomputed_sha256_counts_are_correct() {
        let mut counts = [0; SLOTS];
        (ID_FIRST..ID_FIRST + IDS).for_each(|id| counts[HashPair::Sha256.request(id)] += 1);
        assert_eq!(counts, SHA256_REQUESTS);
    }
}
