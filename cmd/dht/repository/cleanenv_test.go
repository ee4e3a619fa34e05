package repository_test

import _ "pipelinedht/tests/cleanenv"
