/**
 * The Millstream SDK: start at {@link dev.millstream.Producer} or {@link dev.millstream.Consumer}.
 * The generated gRPC stubs, for all other calls, are in {@code dev.millstream.v1}.
 */
package dev.millstream;
