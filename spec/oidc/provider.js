// Runs oidc-provider, a certified OpenID Connect provider, on 127.0.0.1, and prints its issuer URL.
//
//     node provider.js ACCOUNTS REDIRECT_URI…
//
// ACCOUNTS is a JSON file of claims by subject, which is read at each use. The login form asks only for the subject.
// The client "confidential" gets RS256 tokens, and the client "public" gets ES256 tokens. The claim `realm` is in the ID
// token. The claim `groups` is only in the UserInfo response.

import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import Provider from "oidc-provider";

const [accounts, ...redirect_uris] = process.argv.slice(2);
const newKey = (type, options) => generateKeyPairSync(type, options).privateKey.export({ format: "jwk" });

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://localhost:${server.address().port}`; // to a browser, another site than 127.0.0.1

const provider = new Provider(issuer, {
  clients: [
    { client_id: "confidential", client_secret: "a secret: with+symbols%", redirect_uris },
    { client_id: "public", token_endpoint_auth_method: "none", id_token_signed_response_alg: "ES256", redirect_uris },
  ],
  jwks: { keys: [newKey("rsa", { modulusLength: 2048 }), newKey("ec", { namedCurve: "P-256" })] },
  pkce: { required: () => true },
  cookies: { keys: [randomUUID()] },
  claims: { openid: ["sub", "realm"], profile: ["preferred_username", "groups"], email: ["email"] },
  features: { devInteractions: { enabled: false } },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, ...JSON.parse(readFileSync(accounts, "utf8"))[sub] }),
  }),
});

async function logIn(request, response, accountId) {
  if (accountId === null) {
    response.setHeader("Content-Type", "text/html");
    return response.end(`<!doctype html><link rel="icon" href="data:,"><title>Provider</title>
      <form><label>Account <input name="account"></label><button>Continue</button></form>`);
  }
  if (!accountId) return provider.interactionFinished(request, response, { error: "access_denied" });
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(request, response, {
    login: { accountId },
    consent: { grantId: await grant.save() },
  });
}

const handle = provider.callback();
server.on("request", (request, response) => {
  const url = new URL(request.url, issuer);
  if (url.pathname.startsWith("/interaction/")) logIn(request, response, url.searchParams.get("account"));
  else handle(request, response);
});
console.log(`issuer ${issuer}`);
