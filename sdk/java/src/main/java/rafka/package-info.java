/** Appends and reads records. Begin with {@link rafka.Client}. */
package rafka;
