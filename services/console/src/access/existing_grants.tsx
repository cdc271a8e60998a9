/** Shows the grants that a new password or token would get from its user name. */

import { AclPermission } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { security } from "../api/clients";
import { escaped } from "../text/escapes";
import { Notice } from "../ui/notices";
import { operationName, resourceName } from "./acls";

export function ExistingGrants({ name }: { name: string }) {
  const user = name.trim();
  const query = useQuery({
    queryKey: ["acls"],
    queryFn: ({ signal }) => security.listAcls({}, { signal }),
  });
  if (!user) return null;
  if (query.isError) {
    return <Notice tone="warning">Cannot check whether this name already has grants.</Notice>;
  }
  const grants = query.data?.acls.filter(
    (acl) =>
      acl.permission === AclPermission.ALLOW && [`User:${user}`, "User:*"].includes(acl.principal),
  );
  if (!grants?.length) return null;
  return (
    <Notice tone="warning">
      These grants already apply to <code>{escaped(user)}</code>:
      <ul>
        {grants.map((acl) => (
          <li key={JSON.stringify(acl)}>
            {operationName(acl)} on {resourceName(acl)}
            {acl.host !== "*" && ` from ${acl.host}`}
            {acl.principal === "User:*" && ", for all users"}
          </li>
        ))}
      </ul>
    </Notice>
  );
}
