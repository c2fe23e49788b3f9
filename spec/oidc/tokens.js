// Prints signing keys and ID tokens as JSON, including faulty tokens that no real provider would issue.

import { constants, createHmac, generateKeyPairSync, sign } from "node:crypto";

const pairs = {
  rsa: generateKeyPairSync("rsa", { modulusLength: 2048 }),
  ec: generateKeyPairSync("ec", { namedCurve: "P-256" }),
  short: generateKeyPairSync("rsa", { modulusLength: 1024 }),
};
const unpublished = generateKeyPairSync("ec", { namedCurve: "P-256" });
const CLAIMS = { iss: "https://issuer.test", aud: "client", sub: "ada", nonce: "nonce", iat: 1000, exp: 2000 };
const RS256 = { alg: "RS256", kid: "rsa" };

const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
const signer = (pair, options) => (text) => sign("sha256", Buffer.from(text), { key: pair.privateKey, ...options });
const RAW = { dsaEncoding: "ieee-p1363" };
const PSS = { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: 32 };

function token(claims, header = RS256, signature = signer(pairs.rsa)) {
  const text = `${encode(header)}.${encode({ ...CLAIMS, ...claims })}`;
  return `${text}.${signature(text).toString("base64url")}`;
}

const keys = Object.entries(pairs).map(([kid, pair]) => ({ kid, ...pair.publicKey.export({ format: "jwk" }) }));
keys.unshift({ kid: "shared", kty: "oct", k: Buffer.alloc(32, "k").toString("base64url") }, { kty: "RSA" });
const hmac = (text) => createHmac("sha256", Buffer.alloc(32, "k")).update(text).digest();

const valid = {
  RS256: token({}),
  PS256: token({}, { alg: "PS256", kid: "rsa" }, signer(pairs.rsa, PSS)),
  ES256: token({}, { alg: "ES256", kid: "ec" }, signer(pairs.ec, RAW)),
  "without a key ID": token({}, { alg: "RS256" }),
  "with several audiences": token({ aud: ["other", "client"], azp: "client" }),
  "within the clock skew": token({ exp: 1450 }),
};

// Each entry is a part of the expected message, and a token.
const invalid = [
  ["not a signed JWT", "a.b"],
  ["not a signed JWT", "a.b.c"],
  ["algorithm is not supported", token({}, { alg: "none" }, () => Buffer.alloc(0))],
  ["algorithm is not supported", token({}, { alg: "HS256", kid: "shared" }, hmac)],
  ["algorithm is not supported", token({}, {})],
  ["unsupported extension", token({}, { ...RS256, crit: ["b64"] })],
  ["does not publish the key", token({}, { alg: "RS256", kid: "unknown" })],
  ["does not publish the key", token({}, { alg: "RS256", kid: "ec" })],
  ["shorter than 2048 bits", token({}, { alg: "RS256", kid: "short" }, signer(pairs.short))],
  ["signature is wrong", token({}, { alg: "ES256", kid: "ec" }, signer(unpublished, RAW))],
  ["signature is wrong", token({}, { alg: "ES256", kid: "ec" }, () => Buffer.alloc(64))],
  ["signature is wrong", token({}).replace(encode(CLAIMS), encode({ ...CLAIMS, sub: "eve" }))],
  ["was rejected", token({}, RS256, () => Buffer.alloc(0))],
  ["another issuer", token({ iss: "https://other.test" })],
  ["another client", token({ aud: "other" })],
  ["another client", token({ aud: ["other", "client"] })],
  ["another client", token({ azp: "other" })],
  ["another sign-in attempt", token({ nonce: "other" })],
  ["another sign-in attempt", token({ nonce: undefined })],
  ["no subject", token({ sub: "" })],
  ["no period of validity", token({ exp: undefined })],
  ["has expired", token({ exp: 1400 })],
  ["not valid yet", token({ nbf: 1600 })],
];

console.log(JSON.stringify({ keys, valid, invalid }));
