import { createRequire } from "node:module";

// `.ci/clients` installs the tools outside the sources
const require = createRequire(new URL("../../target/clients/", import.meta.url));

export default [
  require("@eslint/js").configs.recommended,
  {
    languageOptions: { globals: require("globals").nodeBuiltin },
    rules: { eqeqeq: "error", "prefer-const": "error", "max-len": ["error", 120] },
  },
  {
    files: ["**/*.js"],
    languageOptions: { sourceType: "commonjs" },
    rules: { strict: ["error", "global"] },
  },
];
