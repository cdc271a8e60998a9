/** The kind, URL and settings of a destination, as a part of a form. */

import {
  type AlertDestination,
  AlertDestinationKind,
  AlertDestinationKindSchema,
} from "@millstream/v1/alert_service_pb";
import { useState } from "react";
import { Input, pairsOf, Select, TextArea, textOf } from "../ui/fields";

/** The titles that differ from the name of the enum's value. */
const TITLES: Record<number, string> = {
  [AlertDestinationKind.WEBHOOK]: "JSON webhook",
  [AlertDestinationKind.SLACK]: "Slack-compatible",
  [AlertDestinationKind.EMAIL]: "E-mail",
  [AlertDestinationKind.TEAMS]: "Microsoft Teams",
  [AlertDestinationKind.PAGERDUTY]: "PagerDuty",
  [AlertDestinationKind.TEMPLATE]: "Webhook with a template",
};

/** The title of each kind, by its number. By default, `SOME_CHAT` has the title "Some Chat". */
export const KIND_TITLES: Record<number, string> = Object.fromEntries(
  AlertDestinationKindSchema.values
    .filter(({ number }) => number !== AlertDestinationKind.UNSPECIFIED)
    .map(({ number, localName }) => [number, TITLES[number] ?? capitalized(localName)]),
);

function capitalized(name: string): string {
  const words = name.split("_").map((word) => word.charAt(0) + word.slice(1).toLowerCase());
  return words.join(" ");
}

interface Address {
  label: string;
  type: "url" | "text";
  /** Says where to find it, or how to write it. */
  hint?: string;
}

const HTTP_ADDRESS: Address = { label: "URL", type: "url" };
const ADDRESSES: Record<number, Address> = {
  [AlertDestinationKind.EMAIL]: {
    label: "SMTP server",
    type: "url",
    hint: "Write smtp://USER:PASSWORD@HOST:PORT, or smtps:// for implicit TLS.",
  },
  [AlertDestinationKind.TEAMS]: { ...HTTP_ADDRESS, hint: "Use the webhook of a Teams workflow." },
  [AlertDestinationKind.PAGERDUTY]: {
    label: "Integration key",
    type: "text",
    hint: "Use the key of an Events API v2 integration.",
  },
};

export function DestinationFields({ stored }: { stored?: AlertDestination }) {
  const [kind, setKind] = useState(stored?.kind ?? AlertDestinationKind.WEBHOOK);
  const { label, type, hint = "" } = ADDRESSES[kind] ?? HTTP_ADDRESS;
  const secrecy = stored ? "Leave it empty to keep the stored one." : "It is never shown again.";
  return (
    <>
      <div className="field-row">
        <Select
          label="Kind"
          name="destinationKind"
          options={Object.entries(KIND_TITLES)}
          value={kind}
          onChange={(event) => setKind(Number(event.target.value))}
        />
        <Input
          label={label}
          name="url"
          type={type}
          required={!stored}
          hint={`${hint} ${secrecy}`}
        />
      </div>
      {kind === AlertDestinationKind.EMAIL && <MailFields stored={stored} />}
      {kind === AlertDestinationKind.TEMPLATE && <TemplateFields stored={stored} />}
    </>
  );
}

function MailFields({ stored }: { stored?: AlertDestination }) {
  return (
    <div className="field-row">
      <Input
        label="Recipients"
        name="recipients"
        defaultValue={stored?.recipients.join(", ")}
        placeholder="oncall@example.com"
        hint="Separate addresses with commas."
        required
      />
      <Input
        label="Sender"
        name="sender"
        defaultValue={stored?.sender}
        placeholder="alerts@example.com"
        required
      />
    </div>
  );
}

function TemplateFields({ stored }: { stored?: AlertDestination }) {
  return (
    <>
      <TextArea
        label="Body"
        name="bodyTemplate"
        defaultValue={stored?.bodyTemplate}
        placeholder={'{"text": "{{rule}} is {{status}}: {{summary}} {{link}}"}'}
        hint="Each placeholder, such as {{summary}}, is escaped for the content type."
        required
      />
      <div className="field-row">
        <Input
          label="Content type"
          name="contentType"
          defaultValue={stored?.contentType}
          placeholder="application/json"
        />
        <TextArea
          label="Headers"
          name="headers"
          placeholder="Authorization=Bearer TOKEN"
          hint={`One name=value on each line. ${
            stored
              ? "To keep the stored ones, leave this and the URL empty."
              : "They are never shown again."
          }`}
        />
      </div>
    </>
  );
}

/** The form has only the fields that apply to the destination's kind. */
export function destinationOf(form: FormData) {
  const text = (name: string) => textOf(form, name).trim();
  return {
    kind: Number(text("destinationKind")) as AlertDestinationKind,
    url: text("url"),
    recipients: text("recipients")
      .split(/\s*,\s*/)
      .filter(Boolean),
    sender: text("sender"),
    bodyTemplate: textOf(form, "bodyTemplate"),
    contentType: text("contentType"),
    headers: Object.fromEntries(pairsOf(form, "headers")),
  };
}
