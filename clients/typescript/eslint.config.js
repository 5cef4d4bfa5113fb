import js from "@eslint/js";
import ts from "typescript-eslint";

export default ts.config({ ignores: ["build", "dist"] }, js.configs.recommended, {
  files: ["src/*.ts", "test/*.ts"],
  extends: [ts.configs.recommendedTypeChecked],
  languageOptions: { parserOptions: { projectService: true } },
  rules: { "max-len": ["error", 100] },
});
