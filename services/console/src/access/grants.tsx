/** The permissions that can be granted together with a new credential. */

import {
  AclOperation,
  AclPatternType,
  AclPermission,
  AclResourceType,
} from "@millstream/v1/security_service_pb";
import { Input, textOf } from "../ui/fields";

/** Parses a name, `PREFIX*` or `*`. Throws an error for any other use of `*`. */
export function resourceOf(text: string) {
  if (text.slice(0, -1).includes("*"))
    throw new Error(`A * is allowed only at the end, unlike in ${text}`);
  const isPrefix = text.length > 1 && text.endsWith("*");
  return {
    resourceName: isPrefix ? text.slice(0, -1) : text,
    patternType: isPrefix ? AclPatternType.PREFIXED : AclPatternType.LITERAL,
  };
}

/** Returns the same ACLs as the options of `millstream user create`, such as `--read`. */
export function grantedAcls(form: FormData, user: string) {
  const grants = [
    ["read", AclResourceType.TOPIC, AclOperation.READ],
    ["write", AclResourceType.TOPIC, AclOperation.WRITE],
    ["write", AclResourceType.TOPIC, AclOperation.CREATE],
    ["groups", AclResourceType.GROUP, AclOperation.READ],
    ["transactionalIds", AclResourceType.TRANSACTIONAL_ID, AclOperation.WRITE],
  ] as const;
  return grants.flatMap(([field, resourceType, operation]) =>
    textOf(form, field)
      .split(/[\s,]+/)
      .filter(Boolean)
      .map((name) => ({
        principal: `User:${user}`,
        resourceType,
        operation,
        permission: AclPermission.ALLOW,
        ...resourceOf(name),
      })),
  );
}

export function GrantFields() {
  return (
    <fieldset className="form">
      <legend>Permissions to add for this user</legend>
      <div className="field-row">
        <Input label="Read topics" name="read" placeholder="None" />
        <Input label="Write topics" name="write" placeholder="None" />
      </div>
      <Input label="Consume in groups" name="groups" placeholder="None" />
      <Input
        label="Use transactional IDs"
        name="transactionalIds"
        placeholder="None"
        hint="Separate names with commas. shop.* stands for all names that begin with “shop.”, and the topic @logs for all log topics."
      />
    </fieldset>
  );
}
