"""The calls to the SDK and the documents that the commands of several subjects share."""
