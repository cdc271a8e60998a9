/** Shows the readable names of users whose principal is an id of the identity provider. */

import { AclOperation, type ListUsersResponse } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { security } from "../api/clients";
import { useMay } from "../api/permissions";
import { useCaller } from "../api/queries";
import { escaped } from "../text/escapes";

const REFRESH_MS = 60_000;

const withoutPrefix = (user: string) => user.replace(/^User:/, "");

function displayNames({ providerAccounts }: ListUsersResponse) {
  return new Map(providerAccounts.map(({ name, displayName }) => [name, displayName]));
}

/** Finds the readable name of a principal or a user name, if the caller may see one. */
export function useDisplayName(): (user: string) => string {
  const identity = useCaller().data?.identity;
  const mayList = useMay("cluster")(AclOperation.DESCRIBE);
  const names = useQuery({
    queryKey: ["display names"],
    queryFn: ({ signal }) => security.listUsers({}, { signal }).then(displayNames),
    enabled: mayList && identity?.authenticationMode !== "off",
    refetchInterval: REFRESH_MS,
  }).data;
  return (user) => {
    const name = withoutPrefix(user);
    return names?.get(name) ?? (identity?.principal === `User:${name}` ? identity.displayName : "");
  };
}

/** The id stays visible, because users may be able to choose their readable name. */
export function UserName({ user }: { user: string }) {
  const displayName = useDisplayName()(user);
  if (!displayName) return escaped(user);
  return (
    <span className="user-name">
      {escaped(displayName)} <small>{escaped(user)}</small>
    </span>
  );
}
