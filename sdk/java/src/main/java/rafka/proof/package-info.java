/** Signed statements about the hash tree of a partition, and their verification. Nothing here needs a broker. */
package rafka.proof;
