# The linters. Under the preset `quick` they see only the files that have changed.
if(TENURE_QUICK)
    set(scope --changed)
endif()
foreach(linter IN ITEMS clang-tidy go-vet clang-format ruff mypy shellcheck eslint tsc javac)
    tenure_register(${linter} LABELS pure TIMEOUT 3600 COMMAND ${PROJECT_SOURCE_DIR}/tests/with-git
        ${CMAKE_CURRENT_SOURCE_DIR}/run ${linter} ${scope})
    set_property(TEST lint/${linter} PROPERTY ENVIRONMENT TENURE_BUILD=${PROJECT_BINARY_DIR})
endforeach()
