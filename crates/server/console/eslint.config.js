import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import ts from "typescript-eslint";

export default defineConfig(
  js.configs.recommended,
  {
    files: ["assets/*"],
    ignores: ["**/*.json", "**/*.html", "**/*.css", "**/*.svg"],
    extends: [ts.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { projectService: true } },
  },
  // `tsc` knows the globals of browsers.
  { files: ["assets/*.js", "browser/{support,measure}.js"], rules: { "no-undef": "off" } },
  { files: ["browser/*.test.js"], languageOptions: { globals: { fetch: "readonly", URL: "readonly" } } },
);
