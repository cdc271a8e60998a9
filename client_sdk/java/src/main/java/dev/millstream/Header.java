package dev.millstream;

/**
 * A header of a record.
 *
 * @param name the name, which does not have to be unique within a record
 * @param value the value, which may be null
 */
public record Header(String name, byte[] value) {}
