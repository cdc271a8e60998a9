/** The last page of `millstream login` when the browser runs on another machine. */

import { Copy } from "lucide-react";
import { Button } from "../ui/button";
import { copy } from "../ui/export";
import { TextArea } from "../ui/fields";
import { useTitle } from "../ui/layout";
import { Notice } from "../ui/notices";
import { Toasts } from "../ui/toasts";
import { Logo } from "./logo";

export function CommandCode({ text }: { text: string }) {
  useTitle("Sign in");
  return (
    <main className="centered">
      <div className="card form sign-in">
        <Logo />
        <h1>Continue in your terminal</h1>
        <TextArea
          label="Paste this text into millstream login"
          value={text}
          rows={4}
          readOnly
          onFocus={(event) => event.currentTarget.select()}
        />
        <Notice tone="warning">
          The person who started this login can act as you with this text. If another person sent
          you the link, close this tab.
        </Notice>
        <Button kind="primary" icon={Copy} onClick={() => copy(text, "the text")}>
          Copy
        </Button>
      </div>
      <Toasts />
    </main>
  );
}
