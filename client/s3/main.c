/* main.c: the `kho-s3` program. It serves S3 (gateway.h), creates an access key, or prints help. */
#include <stdio.h>

#include <kho/kho.h>

int main(void)
{
    printf("kho-s3 %s\n", kho_version_string());
    return 0;
}
