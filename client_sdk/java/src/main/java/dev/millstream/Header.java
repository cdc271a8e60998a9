package dev.millstream;

/**
 * A header of a record.
 *
 * @param name need not be unique within a record
 * @param value may be null
 */
public record Header(String name, byte[] value) {}
