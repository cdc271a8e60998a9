/**
 * The Millstream SDK. Start with {@link dev.millstream.Producer} or
 * {@link dev.millstream.Consumer}. For all other operations, use the generated gRPC stubs in
 * {@code dev.millstream.v1}.
 */
package dev.millstream;
