/** Makes a change fail if its item was changed after the user began to edit it. */

/** The revisions of a request. A new item has none. */
export function revisionsOf(name: string, revision?: bigint): Record<string, bigint> {
  return revision ? { [name]: revision } : {};
}

/** The revision of an item in a listing. Its name may be that of a method, such as `toString`. */
export function listedRevision(revisions: Record<string, bigint> | undefined, name: string) {
  return revisions && Object.hasOwn(revisions, name) ? revisions[name] : undefined;
}
