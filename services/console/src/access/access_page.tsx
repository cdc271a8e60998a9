/** Users, API tokens and ACLs. */

import { AclOperation } from "@millstream/v1/security_service_pb";
import { useMay } from "../api/permissions";
import { useCaller } from "../api/queries";
import { useRoute } from "../route";
import { Page, Tabs } from "../ui/layout";
import { Notice } from "../ui/notices";
import { Acls } from "./acls";
import { ProviderUsers } from "./provider_users";
import { Tokens } from "./tokens";
import { Users } from "./users";

const TITLES = { users: "Users", tokens: "Tokens", acls: "ACLs" };

export function AccessPage() {
  const wanted = useRoute().params.get("tab");
  const tab = wanted === "tokens" || wanted === "acls" ? wanted : "users";
  const Section = { users: Users, tokens: Tokens, acls: Acls }[tab];
  const mode = useCaller().data?.identity.authorizationMode;
  const mayChange = useMay("cluster")(AclOperation.ALTER);
  return (
    <Page title="Access">
      <Tabs titles={TITLES} current={tab} />
      {mode !== "enforce" && (
        <Notice tone="warning">
          This broker does not enforce the ACLs, because its <code>authorization.mode</code> is{" "}
          <code>{mode}</code>.
        </Notice>
      )}
      <Section mayChange={mayChange} />
      {tab === "users" && <ProviderUsers mayChange={mayChange} />}
    </Page>
  );
}
