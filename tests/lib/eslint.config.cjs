// ESLint's recommended rules, for tests/lib/new-code.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
  // The status page's scripts share one scope. Each names what it shares in the comments "global" and "exported".
  { files: ["client/tools/agent/monitor/page/*.js"], languageOptions: { sourceType: "script" } },
];
