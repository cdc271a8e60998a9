/** API tokens. */

import type { Token } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { Copy, Plus, Trash2 } from "lucide-react";
import { useState } from "react";
import { security } from "../api/clients";
import { escaped } from "../text/escapes";
import { UNKNOWN } from "../text/numbers";
import { DAY_MS, dateTime } from "../text/times";
import { Button } from "../ui/button";
import { Dialog, FormDialog } from "../ui/dialog";
import { copy } from "../ui/export";
import { Input, Select, textOf } from "../ui/fields";
import { Badge, Card } from "../ui/layout";
import { Notice } from "../ui/notices";
import { Loaded } from "../ui/states";
import { FilterBox, Table, useFilter } from "../ui/table";
import { ExistingGrants } from "./existing_grants";
import { GrantFields, grantedAcls } from "./grants";
import { AddressWarning } from "./local_name";
import { UserName, useDisplayName } from "./user_name";

const LIFETIMES = [
  [90 * DAY_MS, "In 90 days"],
  [DAY_MS, "In 1 day"],
  [30 * DAY_MS, "In 30 days"],
  [365 * DAY_MS, "In 1 year"],
  [0, "Never"],
] as const;

function expiry({ expiresAtMs }: Token) {
  if (!expiresAtMs) return "never";
  return expiresAtMs < Date.now() ? <Badge tone="warning">Expired</Badge> : dateTime(expiresAtMs);
}

export function Tokens({ mayChange }: { mayChange: boolean }) {
  const [isCreating, setIsCreating] = useState(false);
  const [secret, setSecret] = useState("");
  const [revoked, setRevoked] = useState<Token>();
  const matches = useFilter();
  const displayName = useDisplayName();
  const query = useQuery({
    queryKey: ["tokens"],
    queryFn: ({ signal }) => security.listTokens({}, { signal }),
  });
  const controls = (
    <div className="actions">
      <FilterBox label="Filter by user or id" />
      {mayChange && (
        <Button kind="primary" icon={Plus} onClick={() => setIsCreating(true)}>
          Create a token
        </Button>
      )}
    </div>
  );
  return (
    <Card title="API tokens" aside={controls}>
      <Loaded query={query}>
        {({ tokens }) => (
          <Table
            name="tokens"
            rows={tokens.filter((token) =>
              [token.user, displayName(token.user), token.tokenId, token.description].some(matches),
            )}
            rowKey={(token) => token.tokenId}
            empty={
              tokens.length
                ? "No token matches the filter."
                : "There are no tokens. Create one for each program that sends or reads logs."
            }
            columns={[
              {
                title: "User",
                sortKey: (token) => token.user,
                cell: (token) => (
                  <strong>
                    <UserName user={token.user} />
                  </strong>
                ),
              },
              { title: "Id", cell: (token) => <code>{token.tokenId}</code> },
              {
                title: "Description",
                minor: true,
                cell: (token) => (
                  <span className="wrap">{escaped(token.description) || UNKNOWN}</span>
                ),
              },
              {
                title: "Created",
                minor: true,
                sortKey: (token) => token.createdAtMs,
                cell: (token) => dateTime(token.createdAtMs),
              },
              {
                title: "Expires",
                sortKey: (token) => token.expiresAtMs || Number.MAX_VALUE,
                cell: expiry,
              },
              {
                title: "Actions",
                untitled: true,
                numeric: true,
                cell: (token) =>
                  mayChange && (
                    <Button
                      kind="quiet"
                      icon={Trash2}
                      label={`Revoke a token of ${token.user}`}
                      onClick={() => setRevoked(token)}
                    />
                  ),
              },
            ]}
          />
        )}
      </Loaded>
      {isCreating && <CreateDialog onCreated={setSecret} onClose={() => setIsCreating(false)} />}
      {secret && !isCreating && <SecretDialog secret={secret} onClose={() => setSecret("")} />}
      {revoked && <RevokeDialog token={revoked} onClose={() => setRevoked(undefined)} />}
    </Card>
  );
}

function CreateDialog({
  onCreated,
  onClose,
}: {
  onCreated: (secret: string) => void;
  onClose: () => void;
}) {
  const [typedName, setTypedName] = useState("");
  async function create(form: FormData) {
    const user = textOf(form, "user").trim();
    const acls = grantedAcls(form, user);
    const request = {
      user,
      description: textOf(form, "description"),
      lifetimeMs: BigInt(textOf(form, "lifetime")),
    };
    // The token comes first, so that a rejected name gets no ACLs.
    const { token, secret } = await security.createToken(request);
    try {
      if (acls.length) await security.createAcls({ acls });
    } catch (error) {
      await security.revokeToken({ tokenId: token?.tokenId });
      throw error;
    }
    onCreated(secret);
    return `Created a token for ${user}.`;
  }
  return (
    <FormDialog title="Create a token" action="Create the token" submit={create} onClose={onClose}>
      <Input
        label="User"
        name="user"
        required
        hint="The token has all permissions of this user, who does not need a password."
        onChange={(event) => setTypedName(event.target.value)}
      />
      <AddressWarning name={typedName} />
      <ExistingGrants name={typedName} />
      <div className="field-row">
        <Input label="Description" name="description" />
        <Select label="Expires" name="lifetime" options={LIFETIMES} />
      </div>
      <GrantFields />
    </FormDialog>
  );
}

function SecretDialog({ secret, onClose }: { secret: string; onClose: () => void }) {
  return (
    <Dialog title="The new token" onClose={onClose}>
      <pre>{secret}</pre>
      <Notice tone="warning">
        Copy the token now. The cluster stores only a hash, and cannot show it again.
      </Notice>
      <footer>
        <Button onClick={onClose}>Done</Button>
        <Button kind="primary" icon={Copy} onClick={() => copy(secret, "the token")}>
          Copy
        </Button>
      </footer>
    </Dialog>
  );
}

function RevokeDialog({ token, onClose }: { token: Token; onClose: () => void }) {
  async function revoke() {
    await security.revokeToken({ tokenId: token.tokenId });
    return `Revoked a token of ${token.user}.`;
  }
  return (
    <FormDialog
      title={`Revoke a token of ${token.user}`}
      action="Revoke the token"
      confirm={token.user}
      submit={revoke}
      onClose={onClose}
    >
      <p>
        Clients that use the token <code>{token.tokenId}</code> lose access within seconds. This
        cannot be undone.
      </p>
    </FormDialog>
  );
}
